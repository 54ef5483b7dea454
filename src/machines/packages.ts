/** Installs the Kubernetes packages and the OS updates of a node. */

import { createReadStream } from 'node:fs';
import type { PackageOrigin } from '../config/cluster.ts';
import type { BundledFile } from '../offline/bundle.ts';
import { fallbackArguments } from '../render/machine/machine-options.ts';
import { BootstrapError } from '../util/errors.ts';
import { PART_BYTES, type Records, runScript, type ScriptOptions, sendInParts } from './node-script.ts';
import type { Guarded } from './permit.ts';
import type { Transport } from './transport.ts';
import { STOPPING_SECONDS } from './verbs.ts';

type Program = 'kubelet' | 'containerd';
const PROGRAMS: readonly Program[] = ['containerd', 'kubelet'];

/** Manages the packages of a node. Each call runs `templates/node/packages.sh` there. Throws BootstrapError. */
export interface MachinePackages extends Guarded<PackageChanges> {
  installed(): Promise<InstalledPrograms>;
  /**
   * Downloads a version of a program to the node, without changing anything that is running.
   * @param version a version prefix; '' = the first of the origin's choices that exists, or else the newest
   * @returns the minor version of containerd, if the node has picked one of the origin's choices
   * @throws BootstrapError `refused` if it is not available
   */
  prepare(program: Program, version: string, origin: PackageOrigin): Promise<string | undefined>;
  /**
   * Installs age and curl.
   * @param fromBundle from the packages that were copied
   */
  installUploadPrograms(fromBundle: boolean): Promise<Records>;
  /**
   * Copies files of an offline bundle to the node, and resumes an interrupted copy.
   * @param onSent called with the number of bytes that the node has
   */
  copy(files: readonly BundledFile[], onSent: (bytes: number) => void): Promise<void>;
  /** Deletes the copied files. */
  clear(): Promise<Records>;
  /**
   * Imports copied images into containerd.
   * @param index of these images, see `OfflineBundle`
   * @param kept full names of all images that the kubelet must not delete; empty to keep the previous list
   */
  importImages(index: Buffer, kept: readonly string[], endpoint: string): Promise<Records>;
}

/** The operations that restart the kubelet or the container runtime. */
interface PackageChanges {
  /**
   * Installs the prepared version, and reverts to the previous one if it does not keep running. Cannot be interrupted.
   * @param args only for a first installation: the arguments of `prepareMachine`, which then runs afterwards
   * @returns the error if an upgraded program runs, but the package manager cannot hold its version. A first installation throws it
   */
  install(program: Program, args?: readonly string[]): Promise<string | undefined>;
  /** Reverts to the previous version. */
  back(program: Program): Promise<Records>;
  /** Prepares the machine for pods, now and after each boot (templates/node/machine.sh). */
  prepareMachine(args: readonly string[]): Promise<Records>;
}

export type CompletePackages = MachinePackages & PackageChanges;

export interface InstalledPrograms {
  /** Without `v`; '' if it is not installed. */
  readonly versions: Readonly<Record<Program, string>>;
  /** Programs that were updated, but not restarted yet. */
  readonly stale: ReadonlySet<Program>;
  /** The Debian package that containerd belongs to, if any. */
  readonly containerdPackage?: string;
  /** The version that was desired when a change of containerd was rolled back; '' for the newest. Left out if none was. */
  readonly revertedContainerd?: string;
  /** As in the names of package directories in offline bundles: `debian-13-x86_64`. */
  readonly platform: string;
  /** The node has age and curl. */
  readonly canUpload?: boolean;
}

const TIMEOUT_SECONDS = {
  look: 60,
  take: 600,
  copied: 60,
  clear: 60,
  import: 900,
  'prepare-repository': 900,
  'prepare-file': 900,
  install: 900 + STOPPING_SECONDS,
  back: STOPPING_SECONDS,
  ready: 600,
  'upload-programs': 900,
} as const;

type CallVerb = (verb: keyof typeof TIMEOUT_SECONDS, args: readonly string[], payload?: Buffer) => Promise<Records>;

export function openPackages(transport: Transport, { signal, ...scripts }: ScriptOptions): CompletePackages {
  const call: CallVerb = (verb, args, payload) => {
    const isInterruptible = verb !== 'install' && verb !== 'back';
    const options = isInterruptible ? { ...scripts, signal } : scripts;
    return runScript(transport, options, { name: 'packages.sh', verb, args, payload, seconds: TIMEOUT_SECONDS[verb] });
  };

  return {
    installed: async () => parseInstalled(await call('look', [])),
    prepare: (program, version, origin) => prepareProgram(call, program, version, origin),

    async install(program, args) {
      const records = await call('install', [program, ...(args ?? [])]);
      // `args` is only set for a first installation; see `PackageChanges.install`.
      const holdError = records.get('unheld')?.flat().join('\n');
      if (holdError && args) throw new BootstrapError('failed', holdError, { node: transport.node });
      return holdError;
    },

    installUploadPrograms: (fromBundle) => call('upload-programs', [fromBundle ? 'bundle' : '']),
    back: (program) => call('back', [program]),
    prepareMachine: (args) => call('ready', args),
    copy: (files, onSent) => copyFiles(call, files, onSent),
    clear: () => call('clear', []),

    importImages(index, kept, endpoint) {
      const names = kept.map((image) => `${image}\n`).join('');
      // an empty line separates the names from the index
      return call('import', [endpoint], Buffer.concat([Buffer.from(`${names}\n`), index]));
    },
  };
}

function parseInstalled(records: Records): InstalledPrograms {
  const fieldsOf = (word: string) => records.get(word)?.[0] ?? [];
  const [kubelet = ''] = fieldsOf('kubelet');
  const [containerd = ''] = fieldsOf('containerd');
  const [containerdPackage] = fieldsOf('package');
  const [reverted] = fieldsOf('reverted');
  const [platform = ''] = fieldsOf('platform');

  return {
    ...(reverted && { revertedContainerd: reverted === '-' ? '' : reverted }),
    versions: { kubelet, containerd },
    stale: new Set(PROGRAMS.filter((program) => fieldsOf(program)[1] === 'stale')),
    ...(containerdPackage && { containerdPackage }),
    platform,
    ...(records.has('can-upload') && { canUpload: true }),
  };
}

async function prepareProgram(
  call: CallVerb,
  program: Program,
  version: string,
  origin: PackageOrigin,
): Promise<string | undefined> {
  if (origin.kind === 'repository') {
    const { name, url, key, fallback } = origin;
    const [, minor = ''] = /^(\d+\.\d+)/.exec(version) ?? [];
    const records = await call(
      'prepare-repository',
      [program, version, name, url && `${url}/v${minor}`, ...fallbackArguments(fallback)],
      Buffer.from(key),
    );
    return records.get('chosen')?.[0]?.[0];
  }

  if (origin.kind === 'bundle') {
    await call('prepare-repository', [program, version, origin.name, 'bundle']);
    return undefined;
  }

  const { kind, place, sha256 } = origin;
  if (kind === 'file')
    await sendInParts(createReadStream(place), (offset, part) =>
      call('take', [`files/${sha256}.part`, String(offset), String(part.length)], part),
    );
  await call('prepare-file', [program, version, sha256, kind === 'url' ? place : '']);
  return undefined;
}

/** Sends the files in batches of `PART_BYTES`. A batch can contain parts of several files. */
async function copyFiles(
  call: CallVerb,
  files: readonly BundledFile[],
  onSent: (bytes: number) => void,
): Promise<void> {
  // The node reports how many bytes of each file it has from an earlier, interrupted copy.
  const records = await call('copied', [], Buffer.from(files.map(({ path }) => `${path}\n`).join('')));
  const bytesOnNode = new Map(records.get('copied')?.map(([path = '', size]) => [path, Number(size)]));

  let sent = 0;
  let batchArgs: string[] = [];
  let batchParts: Buffer[] = [];
  let batchBytes = 0;
  const sendBatch = async () => {
    if (batchBytes) await call('take', batchArgs, Buffer.concat(batchParts));
    sent += batchBytes;
    onSent(sent);

    batchArgs = [];
    batchParts = [];
    batchBytes = 0;
  };

  for (const { path, size, read } of files) {
    // only large files are resumed: a small file on the node may be a different one with the same name, from another bundle
    let offset = size < PART_BYTES ? 0 : Math.min(bytesOnNode.get(path) ?? 0, size);
    sent += offset;
    while (offset < size) {
      const part = read(offset, Math.min(size - offset, PART_BYTES - batchBytes));
      batchArgs.push(`bundle/${path}`, String(offset), String(part.length));
      batchParts.push(part);
      offset += part.length;
      batchBytes += part.length;
      if (batchBytes === PART_BYTES) await sendBatch();
    }
  }
  await sendBatch();
}

/** The updates of a node's distribution (`templates/node/updates.sh`). `kept`: packages that keep their version. */
export interface MachineUpdates extends Guarded<UpdateChanges> {
  /**
   * Refreshes the package lists.
   * @returns the packages that have updates, and warnings about package sources that could not be read
   */
  list(
    kept: readonly string[],
  ): Promise<{ readonly packages: readonly string[]; readonly warnings: readonly string[] }>;
}

interface UpdateChanges {
  /** Cannot be interrupted. */
  install(kept: readonly string[]): Promise<unknown>;
}

export function openUpdates(
  transport: Transport,
  { signal, ...scripts }: ScriptOptions,
): MachineUpdates & UpdateChanges {
  const name = 'updates.sh';
  return {
    async list(args) {
      const records = await runScript(transport, { ...scripts, signal }, { name, verb: 'look', args, seconds: 900 });
      const all = (word: string) => (records.get(word) ?? []).map(([text = '']) => text);
      return { packages: all('update'), warnings: all('warning') };
    },
    install: (args) => runScript(transport, scripts, { name, verb: 'install', args, seconds: 3600 }),
  };
}
