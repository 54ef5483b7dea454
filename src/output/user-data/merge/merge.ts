import { readSync } from 'node:fs';
import { posix } from 'node:path';
import { show } from '../../../config/edit/masked.ts';
import { textOf } from '../../../config/read/read-file.ts';
import { asList, asText, at, entriesOf, locate, type MapTree, type Tree, toJson } from '../../../config/tree.ts';
import { NODE_STATE } from '../../../render/layout.ts';
import { isWithin } from '../../../render/view/common.ts';
import {
  BootstrapError,
  type Diagnostic,
  describeOrigin,
  errorAt,
  type Located,
  warningAt,
} from '../../../util/errors.ts';
import { type Json, sameJson } from '../../../util/json.ts';
import { openFile } from '../../../util/open-file.ts';
import { bytesInWords, oneOf } from '../../../util/text.ts';
import { FIRST_BOOT_DIR, INSTALL } from '../first-boot.ts';
import { CLOUD_CONFIG, cloudConfigText } from '../formats/cloud-config.ts';
import { checkKubeletVariables } from '../ignored-args.ts';
import { cloudConfigLines, type OwnLine, scriptLines } from './lines.ts';
import { readLikePyYaml } from './pyyaml.ts';
import { cloudConfigWarnings, scriptWarnings, TEMPLATE_VARIABLE } from './warnings.ts';

/**
 * Adds the user's own cloud-configs and scripts (`--merge`, `spec.userData.merge`) to the generated user-data. `Own` in the names refers
 * to such a file.
 */

/** A file of the user that becomes a part of the user-data, unchanged. */
export interface Own {
  /** Its name in messages. */
  readonly file: string;
  readonly type: string;
  readonly content: string;
  readonly warnings: readonly Diagnostic[];
  readonly lines: readonly OwnLine[];
  /** The parsed file, if it is a cloud-config. */
  readonly config?: MapTree;
}

type CloudConfig = Readonly<Record<string, Json>>;

/** File types by the beginning of their first line (cloudinit/handlers/__init__.py, INCLUSION_TYPES_MAP). */
const TYPES: ReadonlyMap<string, string> = new Map([
  [CLOUD_CONFIG, 'text/cloud-config'],
  ['#cloud-boothook', 'text/cloud-boothook'],
  ['#include-once', 'text/x-include-once-url'],
  ['#include', 'text/x-include-url'],
  ['#part-handler', 'text/part-handler'],
  ['#!', 'text/x-shellscript'],
]);

/** YAML that begins with a marker, or with comments before the header. */
const LATE_HEADER = /^[ \n]*(?:---\s|%YAML|#(?!# *template:).*\n#cloud-config\s)/s;

const MAX_BYTES = 4 * 1024 * 1024;

const DOWNLOAD_HINT = 'let the machine download large files, with a command in `runcmd`';

/**
 * Reads a file of `--merge`, which can be a pipe.
 * @throws BootstrapError `usage` if it is too large; an error of the system if it cannot be read
 */
export function readOwnBytes(file: string): Buffer {
  const buffer = Buffer.alloc(MAX_BYTES + 1);
  using opened = openFile(file, 'r');
  let length = 0;
  while (length <= MAX_BYTES) {
    const count = readSync(opened.descriptor, buffer, length, buffer.length - length, null);
    if (!count) return buffer.subarray(0, length);
    length += count;
  }
  const message = `--merge ${file}: is larger than the limit of ${bytesInWords(MAX_BYTES)}`;
  throw new BootstrapError('usage', message, { hint: DOWNLOAD_HINT });
}

/**
 * Reads a file of the user that will be included in the user-data.
 * @param file its name in messages
 * @throws BootstrapError `usage` with the position of the error and what to do
 */
export function readOwn(file: string, content: Buffer): Own {
  // the pattern matches the line ends to convert. A single CR counts only in a file without LF: a script may need it, as in `tr
  // -d`
  const text = textOf(content, file, MAX_BYTES, content.includes('\n') ? /\r\n/g : /\r/g);
  const [beginning = ''] = /^(?:#!|#[a-z-]+)/i.exec(text.trimStart()) ?? [];
  const type = TYPES.get(beginning.toLowerCase());
  if (type === undefined && LATE_HEADER.test(text))
    throw new BootstrapError(
      'usage',
      `${file}:1: cloud-init ignores a cloud-config unless its first line is ${CLOUD_CONFIG}`,
      {
        hint: `write ${CLOUD_CONFIG} at the top, before \`---\` and other comments`,
      },
    );

  if (type === undefined)
    throw new BootstrapError('usage', `${file}:1: does not begin with ${oneOf([...TYPES.keys()])}`);

  if (type === 'text/cloud-config') {
    const config = readCloudConfig(file, text);
    const warnings = [...cloudConfigWarnings(config), ...checkKubeletVariables(file, text, config)];
    return { file, type, content: text, warnings, lines: cloudConfigLines(config), config };
  }
  return {
    file,
    type,
    content: text,
    warnings: partWarnings(file, type, text),
    lines: scriptLines(text, placesIn(file)),
  };
}

const placesIn =
  (file: string) =>
  (line: number): Located => ({ path: '', origin: { kind: 'file', place: { file, line, column: 1 } } });

function partWarnings(file: string, type: string, text: string): readonly Diagnostic[] {
  const placeOf = placesIn(file);
  if (type.includes('include')) return [warningAt(placeOf(1), 'the content of this URL is not checked')];
  if (type === 'text/part-handler')
    return [warningAt(placeOf(1), 'the node is not installed if this handler takes cloud-configs or shell scripts')];
  return [...scriptWarnings(text, placeOf), ...checkKubeletVariables(file, text, undefined)];
}

/** cloud-init ignores an invalid cloud-config, and merges lists only with lists (cloudinit/mergers). */
function readCloudConfig(file: string, text: string): MapTree {
  const { documents, diagnostics: syntax } = readLikePyYaml(file, text);
  const [config, second] = documents;
  const diagnostics = config ? [...syntax, ...typeProblems(config)] : [...syntax];
  if (second) diagnostics.push(errorAt(second, 'contains another document; cloud-init reads one'));
  if (config?.kind === 'map' && !diagnostics.length) return config;
  throw new BootstrapError('usage', `${file}: cannot be used as a cloud-config`, { diagnostics });
}

function* typeProblems(config: Tree): Generator<Diagnostic> {
  if (config.kind !== 'map') yield errorAt(config, 'a cloud-config is a map, `key: value`');

  const notCommand = 'must be a command: a text, or a list of words';
  yield* listProblems(at(config, ['bootcmd']), isCommand, notCommand);
  yield* listProblems(at(config, ['runcmd']), isCommand, notCommand);
  yield* listProblems(at(config, ['write_files']), hasPath, 'must be a map with a path, a text');

  // cloud-init ignores the complete cloud-config on other machines of the same launch
  // (cloudinit/filters/launch_index.py)
  const index = at(config, ['launch-index']);
  if (index) yield errorAt(index, 'would hide all of this from other machines', 'remove it');
}

function* listProblems(
  list: Tree | undefined,
  isValid: (item: Tree) => boolean,
  ifInvalid: string,
): Generator<Diagnostic> {
  if (list && list.kind !== 'list') yield errorAt(list, 'must be a list', 'remove it if it is empty');
  for (const item of asList(list)) if (!isValid(item)) yield errorAt(item, ifInvalid);
}

const hasPath = (file: Tree): boolean => pathOf(file) !== undefined;

function isCommand(item: Tree): boolean {
  if (item.kind === 'list') return item.items.every(({ kind }) => kind === 'scalar');
  return item.kind === 'scalar' && (item.value === null || typeof item.value === 'string');
}

/**
 * @param hostname that the machine needs, if any
 * @param paths the files that bootstrap installs on the machine
 * @throws BootstrapError `usage` with each setting of the user's file that conflicts with the cluster
 */
export function checkOwn(
  { config }: Own,
  hostname: string | undefined,
  paths: ReadonlySet<string>,
  isGroup = false,
): void {
  if (!config) return;

  const diagnostics = [...conflicts(hostname, config, paths)];
  if (isGroup) diagnostics.push(...fixedNames(config));

  const [first] = diagnostics;
  if (first?.at && 'place' in first.at.origin)
    throw new BootstrapError('usage', `${first.at.origin.place.file}: conflicts with the cluster`, { diagnostics });
}

/**
 * Combines bootstrap's cloud-config with the user's files. The user's commands run before the installation, so that
 * they can install what it needs. A script replaces bootstrap's `runcmd`: see {@link withParts}.
 */
export function mergeOwn(config: CloudConfig, own: readonly Own[]): string {
  const ours: Record<string, Json> = { ...config };
  delete ours['runcmd'];
  // the user's fqdn takes precedence: any domain works, because a flag sets the node name of the kubelet
  if (own.some((file) => at(file.config, ['fqdn']))) delete ours['fqdn'];
  return withParts(cloudConfigText(ours), own);
}

/** The warnings of each file, and of settings that are lost when the files are merged. */
export function ownWarnings(own: readonly Own[]): readonly Diagnostic[] {
  const configs = own.flatMap(({ config }) => config ?? []);
  const lost = configs.flatMap((later, i) => configs.slice(0, i).flatMap((earlier) => lostSettings(earlier, later)));
  return [...own.flatMap(({ warnings }) => warnings), ...lost];
}

/**
 * Warns about a setting that two cloud-configs give different values, because cloud-init uses only one. With {@link mergeType},
 * the last text wins, but the first boolean or number (cloudinit/mergers/m_dict.py).
 */
function lostSettings(earlier: Tree | undefined, later: Tree): readonly Diagnostic[] {
  if (!earlier || (earlier.kind === 'list' && later.kind === 'list')) return [];
  if (earlier.kind === 'map' && later.kind === 'map')
    return entriesOf(later).flatMap(([key, value]) => lostSettings(at(earlier, [key]), value));

  const values = [toJson(earlier), toJson(later)] as const;
  if (sameJson(...values)) return [];
  const [lost, used] = values.every((value) => typeof value === 'string') ? [earlier, later] : [later, earlier];
  return [warningAt(lost, `cloud-init uses the value in ${describeOrigin(used.origin)} instead`, 'set it in one file')];
}

/** Directories that are reserved for bootstrap. */
const OUR_DIRS = [FIRST_BOOT_DIR, NODE_STATE];

/**
 * Errors for a fixed host name in user-data that a group of workers shares. They register with their host names, so these must
 * differ.
 */
function fixedNames(config: MapTree): readonly Diagnostic[] {
  const names = ['hostname', 'fqdn'].flatMap((field) => at(config, [field]) ?? []);
  return names.map((name) => {
    const why = TEMPLATE_VARIABLE.test(asText(name) ?? '') ? 'its template variable is not replaced, so ' : '';
    const hint = 'remove it: each machine gets its host name from the cloud';
    return errorAt(name, `${why}all machines of the group would be the same Node`, hint);
  });
}

/** Settings that conflict with the cluster. */
function* conflicts(hostname: string | undefined, config: MapTree, paths: ReadonlySet<string>): Generator<Diagnostic> {
  const usersHostname = at(config, ['hostname']);
  if (usersHostname && hostname !== undefined && asText(usersHostname) !== hostname)
    yield errorAt(
      usersHostname,
      `is ${show(usersHostname)}, but this machine needs ${JSON.stringify(hostname)}`,
      'remove it',
    );

  for (const file of asList(at(config, ['write_files']))) {
    const path = pathOf(file) ?? '';
    const dir = OUR_DIRS.find((each) => isWithin(path, each));
    const place = locate(file, ['path']);
    if (dir) yield errorAt(place, `${path}: only bootstrap may write to ${dir}`, 'use a different directory');
    else if (paths.has(path))
      yield errorAt(place, `${path}: the cluster provides this file`, 'change it in the cluster file, or remove it');
    else if (paths.values().some((each) => isWithin(each, path) || isWithin(path, each)))
      yield errorAt(
        place,
        `${path}: a file of the cluster cannot be installed if this file exists`,
        'use a different path',
      );
  }
}

/** Resolves the path like cloud-init (cloudinit/config/cc_write_files.py: os.path.abspath, in /). */
function pathOf(file: Tree): string | undefined {
  const path = asText(at(file, ['path']));
  return path === undefined ? undefined : posix.resolve('/', path);
}

interface MimePart {
  /** `text/cloud-config`, `text/x-shellscript` and the like. */
  readonly type: string;
  /** Its file name on the machine: only letters, digits and `.-_`. */
  readonly filename: string;
  readonly content: string;
  /** Its lists come before those of earlier cloud-configs. */
  readonly isFirst?: boolean;
}

/**
 * How a cloud-config is merged with earlier ones: lists are joined, and later texts override earlier ones. By default,
 * the later `runcmd` would replace the earlier one (cloudinit/handlers/cloud_config.py, cloudinit/mergers).
 */
const mergeType = (lists: 'append' | 'prepend') => `dict(recurse_array,recurse_str)+list(${lists})+str()`;

/** Text that needs no encoding; cloud-init would interpret other characters as Python escapes. */
const PLAIN = /^[\t\n\x20-\x7e]*$/;

/**
 * Combines several parts in one document; the result depends only on the parts. cloud-init handles them in this order,
 * but collects all cloud-configs before it applies any of them.
 */
export function mimeDocument(parts: readonly MimePart[]): string {
  const bodies = parts.map((part) => ({ ...part, ...encodePart(part.content) }));
  const isInContent = (name: string) => bodies.some(({ body }) => body.includes(`--${name}`));
  let boundary = 'bootstrap';
  for (let i = 1; isInContent(boundary); i++) boundary = `bootstrap-${i}`;

  const lines = ['MIME-Version: 1.0', `Content-Type: multipart/mixed; boundary="${boundary}"`, ''];
  for (const { type, filename, encoding, body, isFirst } of bodies) {
    lines.push(`--${boundary}`);
    // ASCII without an encoding is the default (RFC 2045, sections 5.2 and 6.1)
    if (encoding) lines.push(`Content-Type: ${type}; charset="utf-8"`, `Content-Transfer-Encoding: ${encoding}`);
    else lines.push(`Content-Type: ${type}`);
    lines.push(`Content-Disposition: attachment; filename="${filename}"`);
    if (type === 'text/cloud-config') lines.push(`Merge-Type: ${mergeType(isFirst ? 'prepend' : 'append')}`);
    lines.push('', body);
  }
  return [...lines, `--${boundary}--`, ''].join('\n');
}

/**
 * Adds the user's own parts before bootstrap's cloud-config, and a script that runs the first boot. cloud-init joins
 * all `runcmd` items into one script (cloudinit/util.py, shellify), which any of them can end. It runs scripts in the
 * order of their names, even if one fails (cloudinit/subp.py, runparts): the user's `part-001` and `runcmd`, then
 * `start`.
 * bootstrap's `bootcmd` and `write_files` come first, because cloud-init stops at the first file that it cannot write
 * (cloud-init#6042).
 */
export function withParts(cloudConfig: string, own: readonly Pick<MimePart, 'type' | 'content'>[]): string {
  const type = 'text/cloud-config';
  return mimeDocument([
    ...own.map((part, i) => ({ ...part, filename: `part-${String(i + 1).padStart(3, '0')}` })),
    { type: 'text/x-shellscript', filename: 'start', content: `#!/bin/sh\nsh ${INSTALL}` },
    { type, filename: 'cloud-config', content: cloudConfig, isFirst: true },
  ]);
}

function encodePart(content: string): { readonly encoding?: string; readonly body: string } {
  if (PLAIN.test(content)) return { body: content };
  const base64 = Buffer.from(content).toString('base64');
  return { encoding: 'base64', body: base64.replace(/.{76}(?=.)/g, '$&\n') };
}
