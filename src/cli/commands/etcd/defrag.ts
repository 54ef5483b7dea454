import { chosenNodes } from '../../../operation/nodes.ts';
import { bytesInWords } from '../../../util/text.ts';
import { defragmentMembers } from '../../../workflows/etcd/defragment.ts';
import type { CommonOptions } from '../../command-parts.ts';
import { onEtcd } from './connect.ts';

export function etcdDefrag(options: CommonOptions): Promise<number> {
  return onEtcd(options, 'etcd defrag', true, async (run, etcd, { io, cluster }) => {
    const gains = await defragmentMembers(run, etcd, chosenNodes(cluster, options.node));
    const released = gains.reduce((sum, { before, after }) => sum + Math.max(0, before - after), 0);
    io.result(gains, () => `${gains.map(({ member }) => member).join(', ')}: ${bytesInWords(released)} released`);
    return 0;
  });
}
