/**
 * For the import of a kubeadm cluster: finds out how the kubelet of a node is started, and turns its flags into
 * settings of the cluster file. A setting is "not carried" if the cluster file cannot express it; those are reported to
 * the user.
 */

import { posix } from 'node:path';
import type { ClusterNode } from '../../config/cluster.ts';
import type { NotCarried } from '../../config/from-kubeadm/sort-fields.ts';
import { parseManifest } from '../../kubernetes/api/manifest.ts';
import type { Catalogue } from '../../kubernetes/catalogue.ts';
import { type Flag, flagsIn, lastFlag, valuesByName } from '../../kubernetes/flags/command-line.ts';
import { REPEATABLE } from '../../kubernetes/flags/flag-types.ts';
import {
  environmentFilesOf,
  KUBELET_UNIT_PATHS,
  unitCommand,
  unitFilesIn,
} from '../../kubernetes/kubelet/kubelet-unit.ts';
import type { NodeAgent } from '../../machines/agent.ts';
import { KUBELET_CONFIG, KUBELET_DROP_IN, MANIFESTS } from '../../render/layout.ts';
import type { Located } from '../../util/errors.ts';
import { sameJson, textAt } from '../../util/json.ts';
import type { FoundSetting } from './differences.ts';

/** How the kubelet of a node was started. */
interface FoundKubelet {
  /** The command line of its process; undefined if it does not run. */
  readonly running: readonly string[] | undefined;
  /** Texts by path: its unit, the environment files of the unit, and its configuration. */
  readonly files: ReadonlyMap<string, string>;
}

/** Reads the kubelet's process and files. `configFile`: the path of its `--config`. */
export async function readKubelet(agent: NodeAgent, { etcd }: ClusterNode) {
  const files = new Map<string, string>();
  const list = (paths: readonly string[]) => agent.facts({ paths, etcdDataDir: etcd.dataDir, manifestsDir: MANIFESTS });
  const read = async (paths: readonly string[]) => {
    if (!paths.length) return;
    for (const [path, content] of await agent.read(paths)) files.set(path, String(content));
  };

  const facts = await list(KUBELET_UNIT_PATHS);
  await read([...facts.files.keys()].filter((path) => path.includes('/system/kubelet.service')));
  await read(environmentFilesOf(files));

  const running = facts.kubeletCommand;
  const { configFile, configDir } = configPlaces(running ?? unitCommand(files));
  const inDir = configDir === undefined ? [] : [...(await list([`${configDir}/**`])).files.keys()];
  await read([configFile, ...dropInsOf(configDir, inDir)]);
  return { running, files, configFile, hostname: facts.hostname };
}

/** Parses the flags of a kubelet, including `-v 4`, `-v4`, a negative number as the next word, and `_` for `-` in names. */
function kubeletFlags(command: readonly string[]): readonly Flag[] {
  const words = command.map((word, i) => {
    const next = command[i + 1] ?? '';
    if (/^--[^=]+$/.test(word) && /^-\d/.test(next)) return `${word}=${next}`;
    return word.replace(/^-v$/, '--v').replace(/^-v(?=\d)/, '--v=');
  });
  return flagsIn(words).map(({ name, value }) => ({ name: name.replaceAll('_', '-'), value }));
}

function configPlaces(command: readonly string[]) {
  const flag = (name: string) => lastFlag(kubeletFlags(command), name)?.value || undefined;
  return { configFile: flag('config') ?? KUBELET_CONFIG, configDir: flag('config-dir')?.replace(/\/+$/, '') };
}

/** The files of `--config-dir` in the order in which the kubelet merges them. */
const dropInsOf = (dir: string | undefined, paths: readonly string[]): readonly string[] =>
  paths.filter((path) => dir !== undefined && path.startsWith(`${dir}/`) && path.endsWith('.conf')).sort();

const PROGRAM = '/usr/bin/kubelet';

/** Flags that are not carried over: why, and the value with which nothing is lost. */
const NOT_CARRIED: ReadonlyMap<string, readonly [why: string, usual?: string]> = new Map([
  ['kubeconfig', ['bootstrap installs /etc/kubernetes/kubelet.conf', '/etc/kubernetes/kubelet.conf']],
  ['bootstrap-kubeconfig', ['bootstrap installs a client certificate', '/etc/kubernetes/bootstrap-kubelet.conf']],
  ['cert-dir', ['bootstrap renews and rotates the certificates in the default directory', '/var/lib/kubelet/pki']],
  ['config', [`the settings of this file are carried over, and installed as ${KUBELET_CONFIG}`, KUBELET_CONFIG]],
  [
    'pod-infra-container-image',
    ['the container runtime chooses the pause image; Kubernetes 1.35 has removed the flag'],
  ],
]);

/** Flags that follow from other fields of the cluster file. */
const HAVE_FIELDS = ['container-runtime-endpoint', 'hostname-override'];

/** /var/run is a link to /run. */
const socketPath = (socket: string): string => socket.replace(/^unix:\/\//, '').replace(/^\/var\/run\//, '/run/');

/** A node's kubelet, with the command of its process, or of its unit if it does not run. */
interface StartedKubelet {
  readonly node: ClusterNode;
  readonly files: FoundKubelet['files'];
  readonly command: readonly string[];
  readonly flags: ReadonlyMap<string, readonly string[]>;
}

/** The cluster file settings that keep the kubelet's flags and CRI socket, and what they cannot keep. Pure. */
export function kubeletDifferences({ running, files }: FoundKubelet, node: ClusterNode, catalogue: Catalogue) {
  const configured = unitCommand(files);
  const command = running ?? configured;
  const kubelet: StartedKubelet = { node, files, command, flags: valuesByName(kubeletFlags(command)) };

  return {
    settings: [...extraArgsOf(kubelet, catalogue), ...criSocketOf(kubelet)],
    left: [...flagsNotCarried(kubelet, configured), ...commandNotCarried(kubelet)],
  };
}

function extraArgsOf(kubelet: StartedKubelet, catalogue: Catalogue): readonly FoundSetting[] {
  const { node, flags } = kubelet;
  return [...flags].flatMap(([name, values]) => {
    const last = values.at(-1) ?? '';
    if (NOT_CARRIED.has(name) || HAVE_FIELDS.includes(name)) return [];
    if (name === 'node-ip' && last === node.addresses.join()) return [];

    // the kubelet merges repeated lists and maps; of other flags, it uses the last
    const addsUp = REPEATABLE.has(catalogue.find('kubelet', name)?.type ?? '');
    const value = values.length > 1 && addsUp ? values : last;
    return { path: ['kubelet', 'extraArgs', name], value, at: flagPlace(kubelet, name) };
  });
}

/** The flag overrides the drop-ins, which override the configuration file. */
function criSocketOf(kubelet: StartedKubelet): readonly FoundSetting[] {
  const { node, files, command, flags } = kubelet;
  const { configFile, configDir } = configPlaces(command);
  const field = 'containerRuntimeEndpoint';
  const flag = 'container-runtime-endpoint';
  const sockets = [
    ...[configFile, ...dropInsOf(configDir, [...files.keys()])].map((file) => ({
      value: textAt(parseManifest(files.get(file) ?? ''), field),
      at: placeOf(kubelet, field, new RegExp(field), [file]),
    })),
    { value: flags.get(flag)?.at(-1) ?? '', at: flagPlace(kubelet, flag) },
  ];

  const socket = sockets.findLast(({ value }) => value);
  if (!socket || socketPath(socket.value) === socketPath(node.kubelet.criSocket)) return [];
  return [{ path: ['kubelet', 'criSocket'], value: socket.value.replace(/^\//, 'unix:///'), at: socket.at }];
}

/** @param configured the command in the unit */
function flagsNotCarried(kubelet: StartedKubelet, configured: readonly string[]): readonly NotCarried[] {
  const { flags } = kubelet;
  const left: NotCarried[] = [];
  for (const [name, [message, usual]] of NOT_CARRIED) {
    if (flags.has(name) && flags.get(name)?.at(-1) !== usual) left.push({ at: flagPlace(kubelet, name), message });
  }

  for (const [name, values] of valuesByName(kubeletFlags(configured))) {
    if (sameJson(values, flags.get(name))) continue;
    const message = 'the running kubelet does not have this value; to use it, add it to extraArgs';
    left.push({ at: flagPlace(kubelet, name), message });
  }
  return left;
}

const EXEC_START = /^\s*ExecStart\s*=/;

function commandNotCarried(kubelet: StartedKubelet): readonly NotCarried[] {
  const left: NotCarried[] = [];
  const [program = PROGRAM] = kubelet.command;
  if (![PROGRAM, '/bin/kubelet', 'kubelet'].includes(program))
    left.push({
      at: placeOf(kubelet, 'ExecStart', EXEC_START),
      message: `bootstrap starts ${PROGRAM}, not ${program}`,
    });

  // systemd reads drop-ins in the order of their names, so an ExecStart in a later one would replace ours
  const laterDropIns = unitFilesIn(kubelet.files).filter(
    (path) => path.endsWith('.conf') && posix.basename(path) > posix.basename(KUBELET_DROP_IN),
  );
  const override = placeOf(kubelet, 'ExecStart', EXEC_START, laterDropIns);
  if (override.origin.kind === 'file')
    left.push({
      at: override,
      message: `it overrides ${KUBELET_DROP_IN}; remove it from this file before the first apply`,
    });
  return left;
}

const flagPlace = (kubelet: StartedKubelet, name: string): Located =>
  // `.` instead of each dash, because the flag may be written with underscores
  placeOf(kubelet, name, new RegExp(`-${name.replace(/\W/g, '.')}(?![a-z_-])`));

/** The last line in the candidate files that matches and is not a comment; otherwise the command line. */
function placeOf(
  { node, files }: StartedKubelet,
  path: string,
  pattern: RegExp,
  candidates = [...unitFilesIn(files), ...environmentFilesOf(files)],
): Located {
  for (const file of candidates.toReversed()) {
    const lines = (files.get(file) ?? '').split('\n');
    const index = lines.findLastIndex((line) => pattern.test(line) && !/^\s*[#;]/.test(line));
    if (index >= 0)
      return { path, origin: { kind: 'file', place: { file: `${node.name}:${file}`, line: index + 1, column: 1 } } };
  }
  return { path, origin: { kind: 'default', rule: `the command line of the kubelet on ${node.name}` } };
}
