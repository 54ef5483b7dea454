import { readdirSync } from 'node:fs';
import { resolve } from 'node:path';
import { Document, isScalar, type Node, type ScalarTag, type Tags, visit } from 'yaml';
import { stringifyString } from 'yaml/util';
import { writeFileAtomic } from '../../../util/atomic-file.ts';
import { BootstrapError } from '../../../util/errors.ts';
import type { Json } from '../../../util/json.ts';
import { runProgram } from '../../../util/run-program.ts';
import { sha256 } from '../../../util/sha256.ts';
import { emitYaml, flowValue, quotedScalar } from '../../../util/yaml-emit.ts';
import { FIRST_BOOT_DIR, type FirstBootFile, INSTALL } from '../first-boot.ts';

/** Writes user-data for cloud-init: the cloud-config, and the files of a NoCloud image for machines without a cloud. */

/**
 * A `bootcmd` that resumes an interrupted first boot. cloud-init marks packages and commands as done before it runs them
 * (cloudinit/helpers.py, Runners.run), so after a power failure they would never run again. `bootcmd` runs at every boot.
 */
export const RETRY = [
  // nothing to do if no installation is pending, or if install.sh already runs at every boot
  `cd /var/lib/cloud && [ -e ${FIRST_BOOT_DIR}/settings ] && [ ! -L scripts/per-boot/bootstrap ] || exit 0`,
  // delete cloud-init's marks, so that it repeats packages and commands. Only once (`again`), because they may contain a reboot
  `mkdir ${FIRST_BOOT_DIR}/again && exec rm -f instance/sem/config_package* instance/sem/config_scripts_user`,
  // afterwards, retry only install.sh, at every boot
  `ln -s ${INSTALL} scripts/per-boot/bootstrap`,
].join('; ');

/**
 * A cloud-config that writes these files and runs the first boot, for cloud-init 22.4 and later. cloud-init makes a file
 * readable by all and only then restricts it (util.write_file), so the directory is created with its mode first: `bootcmd`
 * runs before `write_files` (cloud_init_modules).
 *
 * The full name is both `hostname` and `fqdn`. cloud-init has already set a name from the metadata by then, and sets another
 * one only if one of these two is different (cc_set_hostname.py).
 * @param hostname of the machine; undefined = the one that its cloud sets
 */
export function cloudConfig(
  hostname: string | undefined,
  files: readonly FirstBootFile[],
): Readonly<Record<string, Json>> {
  return {
    ...(hostname !== undefined && { hostname, fqdn: hostname }),
    bootcmd: [
      ['cloud-init-per', 'instance', 'bootstrap', 'install', '-d', '-m', '0700', FIRST_BOOT_DIR],
      ['sh', '-c', RETRY],
    ],
    write_files: files.map(writeFile),
    runcmd: [['sh', INSTALL]],
  };
}

function writeFile({ path, content, mode, isText }: FirstBootFile): Json {
  const permissions = `0${mode.toString(8)}`;
  if (isText) return { path, permissions, content: content.toString() };
  return { path, permissions, encoding: 'b64', content: content.toString('base64') };
}

/** The first line by which cloud-init recognizes a cloud-config (cloudinit/handlers/__init__.py, INCLUSION_TYPES_MAP). */
export const CLOUD_CONFIG = '#cloud-config';

type Scalar = string | number | boolean | null;

/** Everything except printable ASCII is escaped: YAML 1.1 changes or rejects some characters, and MIME would need base64 for the rest. */
const NOT_LITERAL = /[^\t\n\x20-\x7e]/;

/** Writes each scalar so that YAML 1.1 and 1.2 read it the same way. The library only approximates PyYAML's version of YAML 1.1. */
const SCALAR: ScalarTag = {
  tag: 'tag:yaml.org,2002:str',
  default: true,
  identify: (value) => value === null || typeof value !== 'object',
  resolve: (text) => text,
  stringify(item, ctx, onComment, onChompKeep) {
    const value = item.value as Scalar;
    if (ctx.inFlow) return flowValue(value);

    if (typeof value === 'string' && !ctx.implicitKey) {
      if (isLiteral(value))
        return stringifyString({ ...item, value, type: 'BLOCK_LITERAL' }, ctx, onComment, onChompKeep);
      if (value.includes('\n') || NOT_LITERAL.test(value)) return quotedLines(value, ctx.indent);
    }
    return emitYaml(value).trimEnd();
  },
};

/**
 * Generates a cloud-config that PyYAML, which cloud-init uses, parses to exactly this data in this order. Multi-line texts are
 * written as block literals if that is exact, commands in one line.
 * @param data unpaired surrogates become U+FFFD
 * @throws RangeError for infinite numbers and NaN
 */
export function cloudConfigText(data: Readonly<Record<string, Json>>): string {
  const document = new Document<Node, true>(data, {
    version: '1.1',
    schema: 'failsafe',
    customTags: (tags: Tags) => [SCALAR, ...tags],
    aliasDuplicateObjects: false,
  });

  visit(document, {
    Seq(_, list, path) {
      const isCommand = path.length > 2 && list.items.every((item) => isScalar(item) && !isLiteral(String(item.value)));
      if (isCommand) list.flow = true;
    },
  });

  return `${CLOUD_CONFIG}\n${document.toString({ lineWidth: 0, indentSeq: false, flowCollectionPadding: false })}`;
}

/** A double-quoted scalar in ASCII that keeps the lines of the text, so that a diff shows only the changed ones. */
function quotedLines(text: string, indent: string): string {
  const escaped = (character: string) => `\\U${character.codePointAt(0)?.toString(16).padStart(8, '0')}`;
  const wellFormed = Buffer.from(text).toString();
  const lines = wellFormed.split(/(?<=\n)/);

  // a parser would take a leading space for indentation
  const quoted = lines.map((line) =>
    JSON.stringify(line)
      .slice(1, -1)
      .replace(/[^ -~]/gu, escaped)
      .replace(/^ /, '\\ '),
  );
  return `"${quoted.join(`\\\n${indent} `)}"`;
}

/** Parsers treat leading and trailing white space in block literals differently. */
function isLiteral(text: string): boolean {
  return text.includes('\n') && !/^\s|\n[\t ]+$/.test(text) && !NOT_LITERAL.test(text);
}

/**
 * The permanent instance ID of a machine without a cloud. It intentionally does not depend on the user-data. With a new ID,
 * cloud-init assumes a new machine (cloudinit/stages.py, Init.is_new_instance) and repeats the first boot. A control-plane node
 * that finds a newer image after a restart would then generate new SSH host keys, write keys that nothing installs, and run the
 * user's commands again. To repeat a first boot, run `cloud-init clean` on the machine.
 */
export function instanceId(cluster: string, node: string): string {
  return `bootstrap-${sha256(`${cluster}\n${node}\n`).slice(0, 16)}`;
}

/**
 * NoCloud's `meta-data` (cloudinit/sources/DataSourceNoCloud.py). There is no `network-config`, because the cluster file contains
 * no interfaces, gateways or name servers. Without it, cloud-init uses DHCP on the first interface with a link. Users can add
 * their own `network-config` to the directory; it is included in the image.
 */
export function metaData(instanceId: string, hostname: string): string {
  return `instance-id: ${quotedScalar(instanceId)}\nlocal-hostname: ${quotedScalar(hostname)}\n`;
}

/** A fixed date, so that the same files result in the same image. Of these programs, only xorriso supports that. */
const DATE = '2000010100000000';

/** The volume label that cloud-init searches for (cloudinit/sources/DataSourceNoCloud.py, fs_label), and root-only permissions. */
const VOLUME = '-quiet -volid cidata -joliet -rock -uid 0 -gid 0 -file-mode 0400 -dir-mode 0500'.split(' ');

const PROGRAMS: readonly (readonly string[])[] = [
  ['xorriso', '-as', 'mkisofs', `--modification-date=${DATE}`, '--set_all_file_dates', DATE],
  ['genisoimage'],
  ['mkisofs'],
];

/** The exit status of a shell if the program does not exist (POSIX, Shell Command Language 2.8.2). */
const NOT_FOUND = 127;

/**
 * Writes a NoCloud image, which is attached to a machine without a cloud as a CD or disk.
 * @param dir contains user-data and meta-data; other files, such as network-config, are included
 * @param out the image file. It gets mode 0600, because it contains keys, and is replaced atomically
 * @throws BootstrapError if no suitable program is installed, or it fails
 */
export async function writeIso(dir: string, out: string): Promise<void> {
  const names = readdirSync(dir);
  for (const name of ['user-data', 'meta-data']) {
    if (!names.includes(name)) throw new BootstrapError('failed', `${dir}: ${name} not found`);
  }

  for (const program of PROGRAMS) {
    // they all write to stdout, so that no incomplete file or file with wrong permissions is created
    const { status, stdout, stderr } = await runProgram([...program, ...VOLUME, resolve(dir)], {
      maxBytes: Number.POSITIVE_INFINITY,
    });
    if (status === NOT_FOUND) continue;
    if (status === 0) return writeFileAtomic(out, stdout, 0o600);
    throw new BootstrapError('failed', `${out}: ${program[0]} failed (status ${status ?? 'none'})`, {
      hint: stderr.toString().trim().split('\n').slice(-3).join('\n  '),
    });
  }
  throw new BootstrapError('failed', `${out}: none of ${PROGRAMS.map(([name]) => name).join(', ')} is installed`, {
    hint: `install xorriso, or create an image of ${dir} with the volume label cidata on a different machine`,
  });
}
