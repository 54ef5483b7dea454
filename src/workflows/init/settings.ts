/**
 * Translates the options of `init` into fields of the cluster file, which are then loaded like `--set` arguments.
 * Errors are translated back, so that they name the option that the user wrote.
 */

import { homedir } from 'node:os';
import { dirname, resolve } from 'node:path';
import { stringify } from 'yaml';
import { CONTROL_PLANE_TAINT } from '../../config/merge/defaults.ts';
import { pathBelow } from '../../config/read/allowed-paths.ts';
import type { Workspace } from '../../directory/workspace.ts';
import { BootstrapError, type Diagnostic } from '../../util/errors.ts';
import type { Json } from '../../util/json.ts';
import { emitYaml } from '../../util/yaml-emit.ts';
import { inheritedSpec } from './inherited.ts';
import { type NewNode, SSH_FIELDS } from './new-node.ts';
import { INSTALL_PACKAGES, notInProfiles } from './packages.ts';
import type { ClusterDescription } from './source.ts';

/** A field of the cluster file that an option of `init` sets. */
export interface Setting {
  /** As the user wrote it: `--ssh-user ubuntu`. */
  readonly source: string;
  readonly path: string;
  readonly value: Json;
}

/** Options with a value, by their names in `ClusterDescription`, and their fields. */
const FIELDS = {
  sshUser: 'spec.ssh.user',
  sshKey: 'spec.ssh.identityFile',
  sshJump: 'spec.ssh.jumpHost',
  kubernetesVersion: 'spec.kubernetesVersion',
  podNetworkCidr: 'spec.networking.podSubnet',
  serviceCidr: 'spec.networking.serviceSubnet',
  serviceDnsDomain: 'spec.networking.dnsDomain',
  imageRepository: 'spec.imageRepository',
  apiserverCertExtraSans: 'spec.apiServer.certSANs',
} as const;

/**
 * The fields that the options and the descriptions of machines set. A later one overrides an earlier one.
 * @param nodes in the order of the cluster file
 */
export function settingsOf(
  options: ClusterDescription,
  nodes: readonly NewNode[],
  workspace: Workspace,
): readonly Setting[] {
  const settings = [
    ...sshSettings(nodes, options),
    ...optionSettings(options),
    ...packageSettings(options, workspace),
    ...nodes.flatMap((node, i) => nodeSettings(node, `spec.nodes[${i}]`, options.schedulable)),
  ];

  return settings.map((setting) => {
    if (!setting.path.endsWith('.identityFile')) return setting;
    return { ...setting, value: keyPath(String(setting.value), workspace.clusterFile) };
  });
}

function optionSettings(options: ClusterDescription): readonly Setting[] {
  const settings: Setting[] = [];
  for (const [key, path] of Object.entries(FIELDS)) {
    const value = options[key as keyof typeof FIELDS];
    const flag = `--${key.replace(/[A-Z]/g, '-$&').toLowerCase()}`;
    if (value !== undefined) settings.push({ source: `${flag} ${value}`, path, value });
  }
  return settings;
}

function packageSettings(description: ClusterDescription, workspace: Workspace): readonly Setting[] {
  if (!description.installPackages) return [];

  const fields = notInProfiles(INSTALL_PACKAGES, inheritedSpec(workspace, description));
  return fields.map(({ field, value }) => ({ source: '--install-packages', path: `spec.packages.${field}`, value }));
}

/** Values that all machines have in common are written once. */
function sshSettings(nodes: readonly NewNode[], { sshUser, nodes: inventory }: ClusterDescription): readonly Setting[] {
  const [first] = nodes;
  if (!first) return [];

  return SSH_FIELDS.flatMap((key) => {
    const setting = (path: string, { source, ssh, addresses }: NewNode) => {
      const value = ssh?.[key];
      // an SSH host that equals the first address is the default, and is not written
      return value === undefined || value === addresses[0] ? [] : [{ source, path: `${path}.ssh.${key}`, value }];
    };

    // with --ssh-user, users from `cp1=root@…` are written per node, so that they take precedence. A user that all machines of an
    // inventory share is written once, so that --ssh-user overrides it
    const mustStayPerNode = key === 'user' && sshUser !== undefined && inventory === undefined;
    const isCommon = key !== 'host' && !mustStayPerNode && nodes.every(({ ssh }) => ssh?.[key] === first.ssh?.[key]);
    return isCommon ? setting('spec', first) : nodes.flatMap((node, i) => setting(`spec.nodes[${i}]`, node));
  });
}

function nodeSettings(node: NewNode, path: string, schedulable = false): readonly Setting[] {
  const { role, labels = {}, taints = [] } = node;
  const settings: Setting[] = [];
  if (Object.keys(labels).length) settings.push({ source: node.source, path: `${path}.labels`, value: labels });

  const isControlPlane = role === undefined;
  const losesTaint = isControlPlane && (schedulable || node.isSchedulable === true);
  if (!losesTaint && !taints.length) return settings;

  const allTaints = isControlPlane && !losesTaint ? [...CONTROL_PLANE_TAINT, ...taints] : taints;
  const source = schedulable && !taints.length ? '--schedulable' : node.source;
  settings.push({ source, path: `${path}.taints`, value: allTaints.map((each) => ({ ...each })) });
  return settings;
}

/** A path from the command line, in the form that works best in other copies of the cluster directory. */
function keyPath(path: string, clusterFile: string): string {
  if (path.startsWith('~/')) return path;

  const inHome = pathBelow(homedir(), path);
  const inClusterDirectory = pathBelow(dirname(clusterFile), path);
  if (inClusterDirectory !== undefined) return inClusterDirectory;
  return inHome === undefined ? resolve(path) : `~/${inHome}`;
}

/** The settings as arguments of `--set`. The user's own come last, so that they take precedence. */
export function setsOf(settings: readonly Setting[], { set = [] }: ClusterDescription): readonly string[] {
  return [...settings.map(asSet), ...set];
}

function asSet({ path, value }: Setting): string {
  const flow = { collectionStyle: 'flow', flowCollectionPadding: false, lineWidth: 0, compat: 'yaml-1.1' } as const;
  const yaml = typeof value === 'object' ? stringify(value, flow) : emitYaml(value);
  return `${path}=${yaml.trimEnd()}`;
}

/** Makes diagnostics refer to the options that the user wrote, instead of their `--set`. */
export function diagnosticsAsWritten(
  diagnostics: readonly Diagnostic[],
  settings: readonly Setting[],
): readonly Diagnostic[] {
  const sources = new Map(settings.map((each) => [`--set ${asSet(each)}`, each.source]));
  return diagnostics.map((diagnostic) => {
    const { at } = diagnostic;
    if (at?.origin.kind !== 'option') return diagnostic;

    const text = sources.get(at.origin.text);
    if (text === undefined) return diagnostic;
    return { ...diagnostic, at: { ...at, origin: { kind: 'option', text } } };
  });
}

/** Runs `work`, and applies `diagnosticsAsWritten` to its error. */
export async function withDiagnosticsAsWritten<T>(settings: readonly Setting[], work: () => Promise<T>): Promise<T> {
  try {
    return await work();
  } catch (error) {
    if (!(error instanceof BootstrapError) || !error.diagnostics.length) throw error;
    const { code, message, hint } = error;
    throw new BootstrapError(code, message, {
      diagnostics: diagnosticsAsWritten(error.diagnostics, settings),
      ...(hint && { hint }),
    });
  }
}
