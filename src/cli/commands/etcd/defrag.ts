import { chosenNodes } from '../../../directory/select-nodes.ts';
import { bytesInWords } from '../../../util/text.ts';
import { defragmentMembers } from '../../../workflows/etcd/defragment.ts';
import type { NodeOptions, OptionsOf } from '../../command-parts.ts';
import type { ETCD_DEFRAG_OPTIONS } from '../../definitions/etcd.ts';
import { onEtcd } from './connect.ts';

/** `etcd defrag`: releases the free space in the databases of the members. */
export function etcdDefrag(options: OptionsOf<typeof ETCD_DEFRAG_OPTIONS>): Promise<number> {
  if (options.dryRun) return showFreeSpace(options);
  return onEtcd(options, 'etcd defrag', { isChange: true }, async (run, etcd, { io, cluster }) => {
    const gains = await defragmentMembers(run, etcd, chosenNodes(cluster, options.node));
    const released = gains.reduce((sum, { before, after }) => sum + Math.max(0, before - after), 0);
    io.result(gains, () => `${gains.map(({ member }) => member).join(', ')}: ${bytesInWords(released)} released`);
    return 0;
  });
}

function showFreeSpace(options: NodeOptions): Promise<number> {
  return onEtcd(options, 'etcd defrag', { isChange: false }, async (_run, { readView }, { io, cluster }) => {
    const chosen = chosenNodes(cluster, options.node);
    const members = (await readView()).members
      .filter(({ endpointNode = '' }) => chosen.has(endpointNode))
      .map(({ name, dbSize = 0, dbSizeInUse = 0 }) => ({ member: name, before: dbSize, after: dbSizeInUse }));
    io.result(members, () =>
      members.map(({ member, before, after }) => `${member}: would release about ${bytesInWords(before - after)}`),
    );
    return 0;
  });
}
