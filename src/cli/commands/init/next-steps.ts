import { join } from 'node:path';
import { allNodes, type Cluster } from '../../../config/cluster.ts';
import { isSchedulable } from '../../../kubernetes/api/schedulable.ts';
import { formatHostPort, isAddress } from '../../../kubernetes/values/addresses.ts';
import type { AuthorityName } from '../../../pki/pki.ts';
import { subjectsText } from '../../../pki/rotation/phases.ts';
import { manualPage, suggest, suggestLine } from '../../../util/advice.ts';
import { shellQuoted } from '../../../util/posix-quote.ts';
import { listed } from '../../../util/text.ts';
import { type InitResult, lostAuthorities } from '../../../workflows/init/init.ts';
import type { TextOptions } from '../../io.ts';
import { wrap } from '../../output/format.ts';
import { ownToolsStep } from '../../output/render-text.ts';
import { outOption } from '../../output/user-data-advice.ts';

/** The advice at the end of the output of `init`. */

const isNewCluster = ({ draft }: InitResult): boolean =>
  draft.file.kind === 'generated' && draft.origin.kind === 'created';

/** The defaults of a new cluster file that are best changed before the installation. */
export function settingsToReview(result: InitResult, { columns }: TextOptions): readonly string[] {
  if (!isNewCluster(result)) return [];

  const { cluster } = result.config;
  const notes: string[] = [];
  if (cluster.networking.plugin === 'flannel')
    notes.push('The pod network will be flannel; spec.networking.plugin selects another one.');
  if (cluster.controlPlaneNodes.length && !allNodes(cluster).some(({ taints }) => isSchedulable(taints)))
    notes.push('For your applications, add workers, or set `taints: []` for these nodes.');
  notes.push(...balancerNote(result));
  return notes.flatMap((note) => wrap(note, columns));
}

/** What protects a new cluster, however its file was made. */
export function protectionsNote(
  { draft, config: { cluster }, rendered }: InitResult,
  { columns }: TextOptions,
): readonly string[] {
  const isFirstRun = draft.origin.kind === 'created' && rendered.endpointMove === 'new';
  const enforced = [
    cluster.enforcesBaseline && 'the PodSecurity level baseline',
    cluster.networking.networkPolicy && 'NetworkPolicies',
  ].filter((each) => each !== false);
  const effects = [
    cluster.encryption.some(({ resources }) => resources.includes('secrets')) && 'encrypts Secrets',
    cluster.etcd.kind === 'local' && cluster.etcd.backup !== undefined && 'takes etcd snapshots',
    enforced.length > 0 && `enforces ${listed(enforced)}`,
  ].filter((each) => each !== false);
  if (!isFirstRun || !effects.length) return [];
  return wrap(`The cluster ${listed(effects)}.`, columns);
}

/** Reminds the user to provide a load balancer: an endpoint IP address is easily mistaken for a virtual one that the nodes hold. */
export function balancerNote(result: InitResult): readonly string[] {
  if (!isNewCluster(result)) return [];
  const { endpoint, loadBalancer, controlPlaneNodes: nodes } = result.config.cluster;
  if (!endpoint || loadBalancer.type !== 'external' || !isAddress(endpoint.host)) return [];
  if (!nodes.length || nodes.some(({ addresses }) => addresses.includes(endpoint.host))) return [];
  return [
    `You must provide a load balancer at ${formatHostPort(endpoint)} that forwards to the API servers. To let the control-plane nodes hold this address instead, set spec.loadBalancer.type to kube-vip before ${suggest('bootstrap apply')}.`,
  ];
}

/** All names, or the first and the last if there are many. */
export function nodeNames(cluster: Cluster): string {
  const names = allNodes(cluster).map((node) => node.name);
  return names.length > 7 ? `${names[0]} to ${names.at(-1)} (${names.length})` : names.join(', ');
}

export function nextSteps(result: InitResult, { clusterFlags: flags = '', verbose }: TextOptions): readonly string[] {
  switch (result.draft.origin.kind) {
    case 'restored':
      return afterRestore(lostAuthorities(result), flags);
    case 'taken over':
      return [
        `  ${suggestLine(`bootstrap plan${flags}`)}     shows what the first apply would change and restart`,
        `  ${suggestLine(`bootstrap apply${flags}`)}    applies it, one control-plane node at a time`,
      ];
    case 'created':
      return [...editingSteps(result, flags, verbose), ...installationSteps(result, flags, verbose)];
  }
}

/** @param lost CAs whose keys must be replaced */
function afterRestore(lost: readonly AuthorityName[], flags: string): readonly string[] {
  const steps = [
    `  ${suggestLine(`bootstrap plan${flags}`)}    shows differences between the nodes and the restored files`,
  ];
  if (lost.length) {
    steps.push(`  Replace ${subjectsText(lost)}, whose ${lost.length > 1 ? 'keys are' : 'key is'} lost:`);
    steps.push(`    ${suggestLine(`bootstrap certs rotate-ca ${lost.join()}${flags} --lost-key --apply`)}`);
  }
  return steps;
}

/** The steps that need no machine. */
function editingSteps({ workspace, config }: InitResult, flags: string, verbose = false): readonly string[] {
  const [node] = config.cluster.controlPlaneNodes;
  if (!node) return [`  Add a pod: ${suggestLine(`bootstrap pods add FILE --no-apply${flags}`)}`];
  const steps = [
    '  After an edit, regenerate the files (--dry-run shows a diff):',
    `    ${suggestLine(`bootstrap render${flags}`)}`,
  ];
  if (verbose) {
    const manifest = workspace.show(
      join(workspace.dir, 'nodes', node.name, 'etc/kubernetes/manifests/kube-apiserver.yaml'),
    );
    // `less` would take a path that begins with a dash for an option
    steps.push(`  View a file:      less ${shellQuoted(manifest.replace(/^-/, './-'))}`);
    steps.push(
      `  Explain a value:  ${suggestLine(`bootstrap explain ${node.name} kube-apiserver --etcd-servers${flags}`)}`,
    );
  }
  return steps;
}

function installationSteps(
  { workspace, config: { cluster }, rendered }: InitResult,
  flags: string,
  verbose = false,
): readonly string[] {
  const isHere = allNodes(cluster).every(({ transport }) => transport === 'local');
  const sudo = isHere && process.getuid?.() !== 0 ? 'sudo ' : '';

  const steps = [`  Install it on ${targetOf(cluster, isHere)}:`];
  if (!cluster.packages && !cluster.bundle)
    steps.push(
      `    \`apply\` can install both programs: see spec.packages in ${manualPage('docs/guides/preparation.md')}`,
    );
  if (verbose) {
    steps.push(`    ${sudo}${suggestLine(`bootstrap preflight${flags}`)}   checks the machines`);
    steps.push(`    ${sudo}${suggestLine(`bootstrap plan${flags}`)}        shows the changes of each file`);
  }
  steps.push(`    ${sudo}${suggestLine(`bootstrap apply${flags}`)}`);
  if (isHere) return steps;

  const userData = suggestLine(`bootstrap user-data${outOption(workspace.dir)}${flags}`);
  steps.push('  Or without SSH, generate user-data for new machines:', `    ${userData}`);
  steps.push(...ownToolsStep(rendered));
  return steps;
}

/** The machines, and what they must have. */
function targetOf(cluster: Cluster, isHere: boolean): string {
  const programs = cluster.packages ? [] : ['containerd', 'a kubelet'];
  if (isHere) return programs.length ? `this machine (it needs ${listed(programs)})` : 'this machine';
  const machines = allNodes(cluster).length > 1 ? 'machines' : 'a machine';
  return `${nodeNames(cluster)} (${machines} with ${listed([...programs, 'your SSH key'])})`;
}
