import { makeNodeFiles, type NodeFiles } from '../../node-files/node-files.ts';
import { KUBELET_DROP_IN, NODE_STATE } from '../../render/layout.ts';

/**
 * The workers of a pool share their user-data, so it cannot contain their addresses. Each machine finds its own address before its
 * kubelet starts, and passes it as `--node-ip`.
 */

/** templates/user-data/node-ip.sh on a worker. */
export const NODE_IP_SCRIPT = `${NODE_STATE}/node-ip.sh`;

/** Survives a reboot, so that a machine with several addresses in a range chooses the same one again. */
const NODE_IP_FILE = '/var/lib/kubelet/node-ip.env';

/**
 * The lines of a drop-in of the kubelet that set `NODE_IP`. systemd reads the file again before each command (systemd.exec(5),
 * `EnvironmentFile=`), and repeats a failed `ExecStartPre=` as it would restart the kubelet.
 */
export const nodeIpLines = (subnets: readonly string[]): readonly string[] => [
  `EnvironmentFile=-${NODE_IP_FILE}`,
  `ExecStartPre=/bin/sh ${NODE_IP_SCRIPT} ${NODE_IP_FILE} ${subnets.join(' ')}`,
];

/** Makes the kubelet use `NODE_IP`. Rendering cannot do that, because it escapes variables in the values of flags. */
export function withNodeIpVariable({ node, directories, files }: NodeFiles): NodeFiles {
  const changed = files.map((file) => {
    if (file.path !== KUBELET_DROP_IN) return file;
    const text = file.content.toString().replace(/--node-ip=[\w.:]+/g, () => `--node-ip=\${NODE_IP}`);
    return { ...file, content: Buffer.from(text) };
  });
  return makeNodeFiles(node, directories, changed);
}
