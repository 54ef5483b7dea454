import { existsSync } from 'node:fs';
import { basename, dirname, join, resolve } from 'node:path';
import { allNodes, type Cluster } from '../../../config/cluster.ts';
import { PUBLIC_PACKAGES } from '../../../config/defaults.ts';
import { editorSchemaText, SCHEMA_FILE, SCHEMA_LINE } from '../../../config/editor-schema.ts';
import type { NotCarried } from '../../../config/from-kubeadm/sort-fields.ts';
import { isSchedulable, NO_SCHEDULABLE_NODE_YET } from '../../../health/schedulable.ts';
import { formatHostPort, isAddress } from '../../../kubernetes/addresses.ts';
import { endOfLifeNote } from '../../../kubernetes/end-of-life.ts';
import { type RenderedDirectory, renderClusterDirectory } from '../../../operation/cluster-directory.ts';
import { writeGitignore } from '../../../operation/gitignore.ts';
import { type CheckedCluster, loadChecked, type Workspace } from '../../../operation/load-cluster.ts';
import { pkiDirectory } from '../../../pki/import.ts';
import type { AuthorityName } from '../../../pki/pki.ts';
import { subjectsText } from '../../../pki/rotation/phases.ts';
import { makeDirectory, writeFileAtomic } from '../../../util/atomic-file.ts';
import { BootstrapError } from '../../../util/errors.ts';
import { shellQuoted } from '../../../util/posix-quote.ts';
import { count, listed } from '../../../util/text.ts';
import type { CommonOptions, OptionsOf } from '../../command-parts.ts';
import type { INIT_OPTIONS } from '../../definitions/create.ts';
import { processIo, type TextOptions } from '../../io.ts';
import { checkSshOptions } from '../../new-machines.ts';
import { list, machinesIn, parseTime, placeData, reportDiagnostics, wrap } from '../../output/format.ts';
import { renderedData, renderedLines } from '../../output/render-text.ts';
import { rolloutTimes } from '../../rollout/rollout-request.ts';
import { unlock, unlockCopies } from '../../unlock.ts';
import { keyProgress, withLock, workspace } from '../../workspace.ts';
import {
  type ClusterText,
  checkedAtSource,
  clusterText,
  diagnosticsAtSource,
  notCarriedText,
  setsOf,
} from './cluster-text.ts';
import { readOptions, sshKeyProblems } from './describe.ts';
import type { NewNode } from './new-node.ts';
import { diagnosticsAsWritten, withDiagnosticsAsWritten } from './settings.ts';

export type InitOptions = OptionsOf<typeof INIT_OPTIONS> & {
  /** Not an option: the machines of all options, control-plane nodes first. */
  readonly machines?: readonly NewNode[];
  /** Not an option: what the file of `--nodes` contains in addition. */
  readonly notCarried?: readonly NotCarried[] | undefined;
};

/**
 * `init`: creates the cluster file, CAs and keys if they do not exist, and renders all files. Nothing is written before
 * the cluster file and all its flags are validated.
 */
export async function init(given: InitOptions): Promise<number> {
  // the profiles are written to the cluster file, so suggested commands do not need them
  const io = processIo({ ...given, profile: [] });
  const space = workspace(given);
  const renewBefore = given.renewBefore === undefined ? undefined : parseTime('--renew-before', given.renewBefore);
  checkSshOptions(given, !given.apply && 'need --apply');
  if (given.force && !given.apply)
    throw new BootstrapError('usage', '--force needs --apply', {
      hint: '`init` never overwrites a cluster file or keys',
    });
  rolloutTimes(given);
  const described = await readOptions(given);
  const text = await clusterText(space, described, io);
  const options = { ...described, set: setsOf(text.settings, described) };
  const overlay: CommonOptions = text.sources ? { ...options, set: [], profile: [] } : options;
  const { dryRun = false } = options;
  const clusterFile = space.show(space.clusterFile);
  const loaded = await withDiagnosticsAsWritten(text.settings, () =>
    checkedAtSource(text, clusterFile, () => loadChecked(space, overlay, { text: text.content })),
  );
  const ending = endOfLifeNote(loaded.cluster.version.text, Date.now());
  const notes = [...(options.notCarried ?? []).map(notCarriedText), ...text.notes, ...(ending ? [ending] : [])];
  reportDiagnostics(sshKeyProblems(options), io);
  await unlock(io, space, loaded.cluster);
  if (options.pki !== undefined) await unlockCopies(io, space, [options.pki]);
  const importFrom = text.pki ?? (options.pki === undefined ? undefined : pkiDirectory(resolve(options.pki)));
  const { endpoints } = text;
  const settings = { renewBefore, dryRun, founding: true, importFrom, endpoints, onKey: keyProgress(io) };
  if (dryRun) return finish(loaded, await renderClusterDirectory(space, loaded, settings));

  await makeDirectory(space.dir, 0o755);
  const work = () => renderClusterDirectory(space, loaded, settings, () => writeOwn(space, text));
  const rendered = await withLock(space.dir, 'bootstrap init', io, work);
  if (!options.apply) return finish(loaded, rendered);
  // `apply` prints the result and the warnings
  for (const note of [...notes, ...rendered.notes]) io.note(note);
  io.progress('');
  if (text.sources && !text.pki) for (const note of balancerNote(loaded.cluster)) io.note(note);
  io.note(initReport(space, loaded.cluster, rendered, text, dryRun, { ...io, quiet: true }));
  // options and answers are in the cluster file now
  const { set: _set, profile: _profile, ...written } = options;
  const { apply } = await import('../apply.ts');
  const { namesThisMachine = false } = text;
  const next = { ...(text.sources ? written : options), node: [], namesThisMachine };
  const lost = lostAuthorities(text, rendered);
  // nodes have the key of the cluster CA unless it is external; then the other CAs may be external too
  if (!lost.length || lost.includes('kubernetes')) return apply(next);
  const { rotateCa } = await import('../certs/rotate.ts');
  return (await apply({ ...next, isStep: true })) || rotateCa({ ...next, force: false, lostKey: true }, lost.join());

  function finish({ cluster, warnings }: CheckedCluster, rendered: RenderedDirectory): number {
    io.progress('');
    const found = [...warnings, ...rendered.warnings];
    const diagnostics = [...text.warnings, ...(dryRun ? diagnosticsAtSource(text, clusterFile, found) : found)];
    reportDiagnostics(diagnosticsAsWritten(diagnostics, text.settings), io);
    const notCarried = text.notCarried ?? options.notCarried;
    for (const note of [...notes, ...rendered.notes]) io.note(note);
    const data = {
      clusterFile: { path: clusterFile, created: text.sources !== undefined },
      ...(text.running && { carried: text.running.map(({ path, tree }) => ({ to: path, ...placeData(tree) })) }),
      ...(notCarried && { notCarried: notCarried.map(({ at, why }) => ({ ...placeData(at), why })) }),
      ...renderedData(rendered),
    };
    io.result(data, () => initReport(space, cluster, rendered, text, dryRun, io));
    return 0;
  }
}

/** The cluster file belongs to the user afterwards, so it is written only if it does not exist. */
async function writeOwn({ dir, clusterFile }: Workspace, { content, sources }: ClusterText): Promise<void> {
  if (sources) {
    if (existsSync(clusterFile))
      throw new BootstrapError('locked', `${clusterFile} was created by another process`, {
        hint: 'run it again',
      });
    await makeDirectory(dirname(clusterFile), 0o755);
    await writeFileAtomic(clusterFile, content, 0o644);
  }
  if (content.includes(SCHEMA_LINE))
    await writeFileAtomic(join(dirname(clusterFile), SCHEMA_FILE), `${editorSchemaText()}\n`, 0o644);
  await writeGitignore(dir);
}

/** CAs whose keys are neither on the nodes nor in the restored cluster directory. */
const lostAuthorities = ({ lostKeys = [] }: ClusterText, { identities }: RenderedDirectory) =>
  lostKeys.filter((name) => !identities.authorities.get(name)?.key);

const POD_NETWORK = [
  'The pod network will be flannel. For Cilium, set spec.networking.plugin to cilium before',
  '`bootstrap apply`. To install another one yourself, such as Calico, set it to none.',
];

/** An IP address as the endpoint is easily taken for a virtual one that the nodes will hold. */
function balancerNote(cluster: Cluster): readonly string[] {
  const { endpoint, loadBalancer, controlPlaneNodes: nodes } = cluster;
  if (!endpoint || loadBalancer.type !== 'external' || !isAddress(endpoint.host)) return [];
  if (!nodes.length || nodes.some(({ addresses }) => addresses.includes(endpoint.host))) return [];
  return [
    `You must provide a load balancer at ${formatHostPort(endpoint)} that forwards to the API servers. To let the control-plane nodes hold this address instead, set spec.loadBalancer.type to kube-vip before \`bootstrap apply\`.`,
  ];
}

/** The result of `init`: the created files and the next steps. */
function initReport(
  space: Workspace,
  cluster: Cluster,
  rendered: RenderedDirectory,
  text: ClusterText,
  dryRun: boolean,
  { quiet, color, columns, clusterFlags = '' }: TextOptions,
): string {
  const { sources, pki, lostKeys } = text;
  const [created, adopted] = [sources !== undefined, pki !== undefined];
  const shown = space.show(space.dir);
  const where = shown === '.' ? 'this directory' : shown;
  const hasControlPlane = cluster.controlPlaneNodes.length > 0;
  const what = `${machinesIn(cluster.controlPlaneNodes.length, cluster.workers.length)}, Kubernetes ${cluster.version.text}${cluster.profiles.length ? `, ${cluster.profiles.join(' + ')}` : ''}`;
  const changes = [...rendered.pki, ...rendered.imported, ...rendered.nodes.changes, ...rendered.kubeconfigs];
  if (!created && !changes.length) return `${where} is complete and up to date (${what})`;
  // with external CAs, the certificates exist before all other files
  const isFirst = rendered.nodes.unchanged === 0 && rendered.nodes.changes.every(({ kind }) => kind === 'create');
  const fresh = created || isFirst || rendered.pki.some((change) => change.path === 'pki/ca.crt');
  const lines = renderedLines(rendered, { dryRun, summary: fresh });
  if (!fresh) return quiet ? (lines.at(-1) ?? '') : lines.join('\n');
  const verb = VERBS[lostKeys ? 'restore' : adopted ? 'adopt' : 'create'][dryRun ? 0 : 1];
  const files = hasControlPlane ? 'the files of a control plane' : 'files for static pods';
  const subject = lostKeys ? 'the cluster directory' : adopted ? 'a control plane' : files;
  const head = `${verb} ${subject} in ${color.bold(where)} (${what})`;
  if (quiet) return head;
  const counts = [...new Set(rendered.placed.map((fileSet) => fileSet.files.length))];
  const perNode =
    counts.length === 1 ? count(counts[0] ?? 0, 'file') : `${Math.min(...counts)} to ${Math.max(...counts)} files`;
  const { authorities, nodes } = rendered.identities;
  const certificates = authorities.size + 2 + [...nodes.values()].reduce((sum, leaves) => sum + leaves.size, 0);
  const names = nodeNames(cluster);
  const steps = lostKeys
    ? restoredSteps(lostAuthorities(text, rendered), clusterFlags)
    : adopted
      ? adoptionSteps(clusterFlags)
      : nextSteps(space, cluster, clusterFlags);
  const rows = [
    [
      isInside(space) ? basename(space.clusterFile) : space.show(space.clusterFile),
      created ? `cluster file; after changes, run \`bootstrap plan${clusterFlags}\`` : 'your cluster file',
    ],
    ['pki/', `${count(certificates, 'certificate')} and keys (${cluster.pki.algorithm}): back this up`],
    [
      'nodes/',
      `${names}: ${perNode}${rendered.fileSets.length > 1 ? ' each' : ''}, with the same paths as on the node`,
    ],
    ...(hasControlPlane ? [['admin.conf', 'kubeconfig for administrators; super-admin.conf works without RBAC']] : []),
  ];
  return [
    head,
    '',
    list(rows.map(([name = '', text = '']) => [`  ${name}`, text])),
    ...(created && cluster.networking.plugin === 'flannel' ? ['', ...POD_NETWORK] : []),
    ...(created && !adopted ? balancerNote(cluster).flatMap((note) => ['', ...wrap(note, columns)]) : []),
    ...(created && !adopted && hasControlPlane && !allNodes(cluster).some(({ taints }) => isSchedulable(taints))
      ? ['', ...wrap(NO_SCHEDULABLE_NODE_YET, { columns, clusterFlags })]
      : []),
    ...(dryRun ? [] : ['', 'Next', ...steps]),
  ].join('\n');
}

/** All names, or the first and the last if there are many. */
function nodeNames(cluster: Cluster): string {
  const names = allNodes(cluster).map((node) => node.name);
  return names.length > 7 ? `${names[0]} to ${names.at(-1)} (${names.length})` : names.join(', ');
}

const isInside = ({ clusterFile, dir }: Workspace): boolean => clusterFile === join(dir, basename(clusterFile));

/** The beginning of the result, in a dry run and otherwise. */
const VERBS = {
  create: ['Would create', 'Created'],
  adopt: ['Would take over', 'Took over'],
  restore: ['Would restore', 'Restored'],
} as const;

/** @param lost CAs whose keys must be replaced */
function restoredSteps(lost: readonly AuthorityName[], flags: string): readonly string[] {
  return [
    `  bootstrap plan${flags}    shows differences between the nodes and the restored files`,
    ...(lost.length
      ? [
          `  Replace ${subjectsText(lost)}, whose ${lost.length > 1 ? 'keys are' : 'key is'} lost:`,
          `    bootstrap certs rotate-ca ${lost.join()}${flags} --lost-key --apply`,
        ]
      : []),
  ];
}

const adoptionSteps = (flags: string): readonly string[] => [
  `  bootstrap plan${flags}     shows what the first apply would change and restart`,
  `  bootstrap apply${flags}    applies it, one control-plane node at a time`,
];

const PACKAGES = `packages: {repository: "${PUBLIC_PACKAGES.repository}", containerd: {aptRepository: "${PUBLIC_PACKAGES.containerd.aptRepository}"}}`;

const deliverySteps = (nodes: string, flags: string): readonly string[] => [
  `  Or with your own tools: copy the files of ${nodes}/NAME/ to each node, owned by root, and run there`,
  '    systemctl daemon-reload && systemctl enable kubelet && systemctl restart kubelet',
  `    Then: bootstrap apply --objects${flags}`,
];

function nextSteps(space: Workspace, cluster: Cluster, flags: string): readonly string[] {
  const nodes = allNodes(cluster);
  const [controlPlaneNode] = cluster.controlPlaneNodes;
  const path = (...below: readonly string[]) => shellQuoted(space.show(join(space.dir, ...below)).replace(/^-/, './-'));
  const machines = nodes.length > 1 ? 'machines' : 'a machine';
  const isHere = nodes.every(({ transport }) => transport === 'local');
  const needs = [...(cluster.packages ? [] : ['containerd', 'a kubelet']), ...(isHere ? [] : ['your SSH key'])];
  const having = needs.length ? ` (${isHere ? 'it needs' : `${machines} with`} ${listed(needs)})` : '';
  const target = `${isHere ? 'this machine' : nodeNames(cluster)}${having}`;
  const sudo = isHere && process.getuid?.() !== 0 ? 'sudo ' : '';
  return [
    ...(controlPlaneNode
      ? [
          `  View a file:      less ${path('nodes', controlPlaneNode.name, 'etc/kubernetes/manifests/kube-apiserver.yaml')}`,
          `  Explain a value:  bootstrap explain ${controlPlaneNode.name} kube-apiserver --etcd-servers${flags}`,
        ]
      : [`  Add a pod:        bootstrap pods add FILE --no-apply${flags}`]),
    `  Install it on ${target}:`,
    ...(cluster.packages || cluster.bundle
      ? []
      : [`    To let \`apply\` install containerd and the kubelet, add to spec: ${PACKAGES}`]),
    `    ${sudo}bootstrap preflight${flags}   checks the machines`,
    `    ${sudo}bootstrap plan${flags}        shows the changes of each file`,
    `    ${sudo}bootstrap apply${flags}       installs the files and waits until the cluster is healthy`,
    ...(isHere ? [] : [`  Or without SSH: bootstrap user-data${flags}   generates user-data for cloud machines`]),
    ...(isHere || !controlPlaneNode ? [] : deliverySteps(path('nodes'), flags)),
  ];
}
