/**
 * Reads the settings of the controller managers and schedulers that decide whether they can do their work: leader election, user, and
 * disabled controllers.
 */

import { readManifest } from '../../../kubernetes/api/manifest.ts';
import { lastFlag } from '../../../kubernetes/flags/command-line.ts';
import { lacksDefaultProfile, listDisabledControllers } from '../../../kubernetes/rules/disabled-work.ts';
import { parseDuration } from '../../../kubernetes/values/duration.ts';
import { onHost } from '../../../render/check/mounts.ts';
import { manifestFor, type Process, processOf } from '../../../render/manifests/process.ts';
import { below, type JsonMap, textAt } from '../../../util/json.ts';
import { type Finding, finding } from '../../causes/table.ts';
import type { ManagedNode } from '../../connect/managed-node.ts';
import type { NodeClient } from '../../connect/node-client.ts';

/** The components with a leader election: they run on each control-plane node, but only the leader is active. */
const ELECTED = ['kube-controller-manager', 'kube-scheduler'] as const;
export type Elected = (typeof ELECTED)[number];

/** A process that may become the leader, with the settings that it runs with. */
export interface Candidate {
  readonly node: ManagedNode;
  readonly client: NodeClient;
  readonly component: Elected;
  readonly process: Process;
  /** The configuration file of a scheduler. */
  readonly config: JsonMap | undefined;
}

/** The processes of a control-plane node, according to the manifests that its client knows. */
export async function candidatesOn(node: ManagedNode, client: NodeClient): Promise<readonly Candidate[]> {
  const found = ELECTED.map(async (component): Promise<readonly Candidate[]> => {
    const manifest = manifestFor(client.manifests(), component);
    if (!manifest) return [];
    const process = processOf(manifest.text, component);
    if (typeof process === 'string') return [];

    const configPath = lastFlag(process.flags, 'config')?.value;
    if (!configPath) return [{ node, client, component, process, config: undefined }];

    const path = onHost(process.mounts, configPath);
    const content = (await node.agent.read([path]).catch(() => undefined))?.get(path);
    // without its settings, any finding would be a guess
    return content ? [{ node, client, component, process, config: readManifest(content) }] : [];
  });
  return (await Promise.all(found)).flat();
}

/** The value of a flag; a flag without a value means `true`. */
export function flagOf({ process }: Pick<Candidate, 'process'>, name: string): string | undefined {
  const flag = lastFlag(process.flags, name);
  return flag && (flag.value ?? 'true');
}

/** As Go's strconv.ParseBool reads it. */
export const isTrue = (value: string | undefined): boolean => /^(1|t|true)$/i.test(value ?? '');

export interface Election {
  readonly namespace: string;
  readonly name: string;
  readonly durationMs: number;
  readonly retryMs: number;
}

/** Undefined if the process works without an election. Flags take precedence over the configuration file. */
export function electionOf(candidate: Pick<Candidate, 'component' | 'process' | 'config'>): Election | undefined {
  /** '' if it is not set. */
  const setting = (flag: string, field: string) => {
    const inFile = below(candidate.config, 'leaderElection', field);
    return flagOf(candidate, flag) ?? (inFile === undefined ? '' : String(inFile));
  };
  if (!isTrue(setting('leader-elect', 'leaderElect') || 'true')) return undefined;

  // The fallbacks are the defaults of Kubernetes.
  return {
    namespace: setting('leader-elect-resource-namespace', 'resourceNamespace') || 'kube-system',
    name: setting('leader-elect-resource-name', 'resourceName') || candidate.component,
    durationMs: parseDuration(setting('leader-elect-lease-duration', 'leaseDuration')) || 15_000,
    retryMs: parseDuration(setting('leader-elect-retry-period', 'retryPeriod')) || 2000,
  };
}

/** The user of its kubeconfig; undefined if that is not the usual file. */
export function userOf(candidate: Pick<Candidate, 'component' | 'process' | 'config'>): string | undefined {
  const { component, config } = candidate;
  const path = config ? textAt(config, 'clientConnection', 'kubeconfig') : flagOf(candidate, 'kubeconfig');
  return path === `/etc/kubernetes/${component.replace('kube-', '')}.conf` ? `system:${component}` : undefined;
}

/** Findings for settings that disable the default scheduler profile, or a controller that the cluster needs. */
export function disabledWork(candidate: Pick<Candidate, 'node' | 'component' | 'process' | 'config'>): Finding[] {
  const on = { node: candidate.node.name, component: candidate.component };
  if (candidate.component === 'kube-scheduler') {
    if (!lacksDefaultProfile(candidate.config)) return [];
    const evidence = { what: 'the profile default-scheduler', setting: 'its configuration file' };
    return [finding('error', 'work-disabled', evidence, on)];
  }

  const controllerList = candidate.process.flags
    .filter(({ name }) => name === 'controllers')
    .flatMap(({ value = '' }) => value.split(','));
  return listDisabledControllers(controllerList.length ? controllerList : ['*']).map((name) =>
    finding('error', 'work-disabled', { what: `the ${name} controller`, setting: 'its flag --controllers' }, on),
  );
}
