/**
 * Rows of the table of causes (`table.ts`) about the machine below Kubernetes: login, disks, container runtime, ports and clock. Each row
 * turns the evidence of a check into a message and a hint; `cause.ts` explains the fields.
 */

import { onNode, suggest } from '../../util/advice.ts';
import { bytesInWords, listed } from '../../util/text.ts';
import { slowHint } from '../../util/timeouts.ts';
import { cause, type Part, type ProblemPlace, WHOLE_NODE } from './cause.ts';

interface ExternalEtcdFailure {
  readonly endpoints: readonly string[];
  /** The endpoints that accept connections, but do not respond. */
  readonly silent: readonly string[];
  /** False if the other members keep the API working. */
  readonly isUnusable: boolean;
}

interface DownNode {
  readonly hasEtcdMember: boolean;
}

/** The hint covers a machine that is off and one that was created again, because the API does not show the difference. */
export function downNodeHint(node: string, { hasEtcdMember }: DownNode): string {
  const replace = hasEtcdMember
    ? `If it is lost or was created again, run ${suggest(`bootstrap nodes replace ${node} --user-data`)}; with SSH, leave --user-data out`
    : `If it is lost, create a new one from ${suggest(`bootstrap user-data --node ${node}`)}`;
  return `check that the machine of ${node} is running. ${replace}`;
}

export const finishReplacementHint = (node: string): string =>
  `${suggest(`bootstrap nodes replace ${node} --user-data`)} resumes its replacement, and prints the remaining steps`;

interface LoginFailure {
  readonly hint: string | undefined;
  readonly timedOut: boolean;
}

function loginHint({ hint, timedOut }: LoginFailure, node: string): string {
  const advice =
    hint ??
    `check that ${node} is running and has its address, and that \`ssh\` works with the settings in spec.nodes[].ssh`;
  return timedOut ? `${advice}; ${slowHint()}` : advice;
}

export type DiskUser = 'etcd' | 'the kubelet' | 'the container runtime' | 'bootstrap';

interface FileSystem {
  readonly path: string;
  readonly users: readonly DiskUser[];
}

interface Space extends FileSystem {
  readonly freeBytes: number;
  /** Set if the inodes are scarce, not the bytes. */
  readonly freeInodes?: number | undefined;
}

const fileSystemText = ({ path, users }: FileSystem): string => `the file system of ${listed(users, 4)} (${path})`;

const freeText = ({ freeBytes, freeInodes }: Space): string =>
  freeInodes === undefined ? `${bytesInWords(freeBytes)} free` : `${freeInodes} free inodes`;

function freeSpaceHint({ path, users, freeInodes }: Space, node: string): string {
  const flags = freeInodes === undefined ? '-xh' : '-x --inodes';
  const du = `\`du ${flags} -d 2 $(findmnt -no TARGET -T ${path})\` shows what uses it`;
  const images = users.includes('the container runtime') ? ', `crictl rmi --prune` deletes unused images' : '';
  const keep = users.includes('etcd') ? `. Do not delete anything in ${path}/member` : '';
  return `free space ${onNode(node)}, or enlarge the file system: ${du}${images}${keep}`;
}

function brokenByDisk({ users }: FileSystem): readonly Part[] {
  const parts: Part[] = [];
  if (users.includes('etcd')) parts.push('etcd');
  if (users.includes('the kubelet') || users.includes('the container runtime')) parts.push('space', ...WHOLE_NODE);
  return parts;
}

/** For each port that is checked between nodes: its name in messages, and the parts that fail if it is blocked. */
const PORT_USERS = {
  'etcd-peer': { name: 'etcd peers', breaks: ['etcd'] },
  'etcd-client': { name: 'etcd clients', breaks: [] },
  'kube-apiserver': { name: 'API server', breaks: ['endpoint', 'services'] },
  kubelet: { name: 'kubelet, for logs and exec', breaks: [] },
} as const;

export type PortUser = keyof typeof PORT_USERS;

/** The parts that fail if a machine does not meet a requirement of the preflight checks, by the area of that requirement. */
const BROKEN_BY_AREA = {
  runtime: WHOLE_NODE,
  kernel: ['kubelet', 'pod-network', 'services', 'dns'],
  names: ['endpoint', 'node', 'pod-network', 'services'],
} as const;

export type RequirementArea = keyof typeof BROKEN_BY_AREA;

const runtimeLog = ({ node }: ProblemPlace): string =>
  `\`journalctl -u containerd -u crio\` ${onNode(node)} shows why; correct that, then restart the runtime with \`systemctl\``;

/** Causes in the machine, below Kubernetes. */
export const MACHINE_CAUSES = {
  'no-login': cause<LoginFailure & { readonly first: string; readonly commands: readonly string[] }>({
    code: 'unreachable',
    message: () => 'no machine accepts an SSH login, so the state of the cluster is unknown',
    hint: ({ commands, first, ...failure }) =>
      `to check the cluster without SSH, run ${commands.map(suggest).join(', then ')}. To use SSH: ${loginHint(failure, first)}`,
    breaks: ['login'],
  }),
  unreachable: cause<LoginFailure & { readonly why: string }>({
    code: 'unreachable',
    message: ({ why }) => `it is unreachable: ${why}`,
    hint: (failure, { node }) => loginHint(failure, node),
    breaks: [...WHOLE_NODE, 'peers'],
    follows: ['login'],
  }),
  'node-down': cause<DownNode & { readonly isReplaced: boolean }>({
    code: 'node',
    message: ({ isReplaced }) => (isReplaced ? 'its replacement is not finished' : 'this control-plane node is down'),
    hint: ({ isReplaced, ...down }, { node }) => (isReplaced ? finishReplacementHint(node) : downNodeHint(node, down)),
    breaks: [...WHOLE_NODE, 'files', 'endpoint'],
  }),
  'address-missing': cause<{ readonly address: string; readonly others: readonly string[] }>({
    code: 'machine',
    message: ({ address, others }) =>
      `it no longer has its address ${address}${others.length ? `, but ${listed(others)}` : ''}`,
    hint: ({ address }, { node }) =>
      `give ${node} the address ${address} again, as a static address or a DHCP reservation: certificates and etcd depend on it. To keep a new address, set it in the cluster file`,
    breaks: [...WHOLE_NODE, 'endpoint'],
    // This can be normal: behind NAT, a machine does not have the address at which others connect to it.
    isOnlyCause: true,
    leavesBackOff: true,
  }),
  'disk-read-only': cause<FileSystem>({
    code: 'disk',
    message: (disk) => `${fileSystemText(disk)} is read-only`,
    hint: (_, { node }) =>
      `a file system becomes read-only when its disk fails: \`dmesg\` ${onNode(node)} shows why. Repair it, and mount it again`,
    breaks: brokenByDisk,
    leavesBackOff: true,
  }),
  'disk-full': cause<Space>({
    code: 'disk',
    message: (space) => `${fileSystemText(space)} is full: ${freeText(space)}`,
    hint: (space, { node }) => freeSpaceHint(space, node),
    breaks: brokenByDisk,
    leavesBackOff: true,
  }),
  'disk-low': cause<Space>({
    code: 'disk',
    message: (space) => `${fileSystemText(space)} is almost full: ${freeText(space)}`,
    hint: (space, { node }) => freeSpaceHint(space, node),
    breaks: ['space'],
  }),
  requirement: cause<{
    readonly area: RequirementArea;
    readonly message: string;
    readonly hint: string;
    readonly isFixable: boolean;
  }>({
    code: 'machine',
    message: ({ message }) => message,
    hint: ({ hint, isFixable }, { node }) =>
      isFixable
        ? `${suggest(`bootstrap preflight --fix --node ${node}`)} repairs it. To do that manually: ${hint}`
        : `${onNode(node)}: ${hint}`,
    breaks: ({ area }) => BROKEN_BY_AREA[area],
  }),
  'runtime-stopped': cause<{ readonly unit: string; readonly state: string }>({
    code: 'runtime',
    message: ({ unit, state }) =>
      `its container runtime is stopped, so no pod can start there: ${unit}.service is ${state}`,
    hint: (_, { apply }) => `${apply} starts it`,
    action: 'start-runtime',
    needs: { state: 'stopped', otherwise: runtimeLog },
    breaks: WHOLE_NODE,
    follows: ['runtime'],
  }),
  'runtime-hangs': cause<{ readonly unit: string; readonly why: string }>({
    code: 'runtime',
    message: ({ why }) => `its container runtime does not respond, so no pod can start there: ${why}`,
    hint: (_, { apply }) => `${apply} restarts it, unless it is only slow; containers keep running`,
    action: 'start-runtime',
    needs: { state: 'silent', otherwise: runtimeLog },
    symptom: 'slow runtime',
    breaks: WHOLE_NODE,
    follows: ['runtime'],
  }),
  'runtime-fails': cause<{
    readonly unit: string;
    readonly why: string;
    readonly state?: 'masked' | 'disabled';
    readonly logged?: string;
  }>({
    code: 'runtime',
    message: ({ why, logged }) =>
      `its container runtime does not respond, so no pod can start there: ${why}${logged ? `. Its log has: ${logged}` : ''}`,
    hint: ({ unit, state }, { node }) => {
      if (!state)
        return `\`journalctl -u ${unit}\` ${onNode(node)} shows why; correct that, then run \`systemctl restart ${unit}\` there`;
      const unmask = state === 'masked' ? `systemctl unmask ${unit} && ` : '';
      return `unless that is intended, run \`${unmask}systemctl enable --now ${unit}\` ${onNode(node)}`;
    },
    isTurnedOff: ({ state }) => state !== undefined,
    breaks: WHOLE_NODE,
    follows: ['runtime'],
  }),
  'runtime-lost': cause({
    code: 'runtime',
    message: () =>
      'its container runtime has lost its data: containers still run there, but can no longer be stopped or replaced',
    hint: (_, { node, apply }) => `reboot the machine, with \`systemctl reboot\` ${onNode(node)}; then run ${apply}`,
    breaks: [...WHOLE_NODE, 'files'],
  }),
  'ufw-blocks': cause<{ readonly nodes: readonly string[]; readonly commands: readonly string[] }>({
    code: 'port',
    message: ({ nodes }) => `ufw is active on ${listed(nodes, 9)}, where connections of the cluster fail`,
    hint: ({ commands }) =>
      `on each of them, run \`${commands.join(' && ')}\`. If ufw has these rules, allow the traffic in the security group`,
    breaks: ['firewall'],
    isOnlyCause: true,
    leavesBackOff: true,
    identity: () => 'ufw',
  }),
  'port-blocked': cause<{
    readonly user: PortUser;
    readonly port: number;
    /** Nodes that cannot connect to this one, and those that it cannot connect to. */
    readonly from: readonly string[];
    readonly to: readonly string[];
  }>({
    code: 'port',
    message: ({ user, port, from, to }) => {
      const directions: string[] = [];
      if (from.length) directions.push(`${listed(from)} cannot connect to it`);
      if (to.length) directions.push(`it cannot connect to ${listed(to)}`);
      return `port ${port} (${PORT_USERS[user].name}) is blocked: ${directions.join(', and ')}`;
    },
    hint: ({ port }, { node }) =>
      `allow TCP port ${port} between the nodes, in the security group and in the firewall: \`iptables-save; nft list ruleset\` ${onNode(node)} shows its rules`,
    breaks: ({ user }) => PORT_USERS[user].breaks,
    follows: ['firewall'],
    leavesBackOff: true,
  }),
  'external-etcd': cause<{ readonly endpoints: readonly string[]; readonly isAll: boolean }>({
    code: 'port',
    message: ({ endpoints }) => `it cannot connect to the external etcd at ${listed(endpoints)}`,
    hint: (_, { node }) => `start those etcd members, and allow the connections from ${node} in their firewall`,
    breaks: ({ isAll }) => (isAll ? ['etcd'] : []),
    leavesBackOff: true,
  }),
  'external-etcd-fails': cause<ExternalEtcdFailure>({
    code: ({ isUnusable }) => (isUnusable ? 'etcd-quorum' : 'etcd-member'),
    message: ({ endpoints, silent, isUnusable }) => {
      if (!isUnusable) return `the external etcd does not respond at ${listed(silent, 9)}`;
      const detail = silent.length ? `: no response from ${listed(silent, 9)}` : '';
      return `kube-apiserver cannot use the external etcd at ${listed(endpoints, 9)}${detail}`;
    },
    hint: ({ endpoints, silent }) => {
      const check = `repair etcd on its own machines: \`etcdctl --endpoints=${endpoints.join(',')} endpoint health\`, with your client certificate, checks its members`;
      return silent.length ? check : `${check}. If they are healthy, check the certificates in spec.etcd.external`;
    },
    breaks: ({ isUnusable }) => (isUnusable ? ['etcd'] : []),
    leavesBackOff: true,
  }),
  'forwarding-off': cause<{ readonly setting: 'ip_forward' | 'br_netfilter'; readonly isSetByKubelet: boolean }>({
    code: 'machine',
    message: ({ setting }) =>
      setting === 'ip_forward'
        ? 'IP forwarding is disabled (net.ipv4.ip_forward = 0), so it forwards no packets of pods'
        : 'the kernel module br_netfilter is not loaded, so Services do not work between its pods',
    hint: ({ setting, isSetByKubelet }, { node, apply }) => {
      const command = setting === 'ip_forward' ? 'sysctl -w net.ipv4.ip_forward=1' : 'modprobe br_netfilter';
      const check =
        setting === 'ip_forward' ? `. If it returns, a file in /etc/sysctl.d ${onNode(node)} disables it` : '';
      return isSetByKubelet ? `${apply} enables it${check}` : `run \`${command}\` ${onNode(node)}${check}`;
    },
    action: ({ isSetByKubelet }) => (isSetByKubelet ? 'restart-kubelet' : undefined),
    needs: {
      state: 'working',
      otherwise: ({ node }) =>
        `run \`sysctl -w net.ipv4.ip_forward=1; modprobe br_netfilter\` ${onNode(node)}, and check its files in /etc/sysctl.d`,
    },
    breaks: ['pod-network', 'services', 'dns', 'workloads'],
    isOnlyCause: ({ isSetByKubelet }) => !isSetByKubelet,
  }),
  'not-at-boot': cause<{ readonly state: string }>({
    code: 'boot',
    message: ({ state }) => `kubelet.service is ${state}: it does not start at boot`,
    hint: (_, { node }) => `\`systemctl enable kubelet\` ${onNode(node)}`,
  }),
  clock: cause<{ readonly skew: string }>({
    code: 'clock',
    message: ({ skew }) => `its clock is ${skew}: etcd leases and certificates depend on it`,
    hint: (_, { node }) =>
      `synchronize it with chrony or systemd-timesyncd; \`timedatectl status\` ${onNode(node)} shows which one is running`,
  }),
  'local-clock': cause<{ readonly skew: string }>({
    code: 'clock',
    message: ({ skew }) => `the clock of this machine is ${skew}`,
    hint: () => 'correct it: certificates issued here depend on it',
  }),
};
