import { EXTENSION_TIMER } from '../../../render/layout.ts';
import { listed } from '../../../util/text.ts';
import type { Task } from '../task.ts';

/** Says that nodes get more keys than before. */
export const warnOfCaKeysOnNodes: Task = ({ loaded: { cluster }, changing }) => {
  const nodes = changing
    .filter(({ plan }) => plan.changes.some(({ kind, path }) => kind === 'create' && path === EXTENSION_TIMER))
    .map(({ node }) => node.name);
  if (!nodes.length) return undefined;

  const keys =
    cluster.etcd.kind === 'local' ? 'keys of the etcd CA and the front-proxy CA' : 'key of the front-proxy CA';
  return { notes: [`spec.pki.extendOnNodes installs the ${keys} on ${listed(nodes, 5)}`] };
};
