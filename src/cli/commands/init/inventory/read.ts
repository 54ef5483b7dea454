import { existsSync } from 'node:fs';
import { resolve } from 'node:path';
import type { NotCarried } from '../../../../config/from-kubeadm/sort-fields.ts';
import { decodeText, readBytes, textOf } from '../../../../config/read/read-file.ts';
import { suggest } from '../../../../util/advice.ts';
import { BootstrapError } from '../../../../util/errors.ts';
import { below, isMap, parseJson } from '../../../../util/json.ts';
import { shellQuoted } from '../../../../util/posix-quote.ts';
import type { NewNode } from '../../../../workflows/init/new-node.ts';
import { readStdin } from '../../../io.ts';
import { readAnsible } from './ansible.ts';
import { type Inventory, InventoryError } from './inventory.ts';
import { readCsv, readList } from './table.ts';
import { readTerraform } from './terraform.ts';

/** The size limit is high, because ansible-inventory repeats the variables of groups for each host. */
const MAX_BYTES = 64 * 1024 * 1024;

interface Machines {
  /** Control-plane nodes first. */
  readonly machines: readonly NewNode[];
  readonly endpoint: string | undefined;
  readonly notCarried: readonly NotCarried[];
}

/**
 * Reads machines from `terraform output -json`, `ansible-inventory --list`, CSV or a plain list.
 * @param file `-` for stdin
 * @throws BootstrapError `usage` if it has a different format, or no machines
 */
export async function readInventory(file: string): Promise<Machines> {
  const option = `--nodes ${file}`;
  const looksLikeCountOrAddress = /^\d+$|=|^[\d.]+(?:,|$)/.test(file);
  if (!existsSync(file) && looksLikeCountOrAddress)
    throw new BootstrapError('usage', `${option}: takes a file that lists the machines`, {
      hint: `name each machine instead: --node cp1=10.0.0.11 --node cp2=10.0.0.12 --node cp3=10.0.0.13, and --worker w1=10.0.0.21 for workers. In a terminal, ${suggest('bootstrap init --profile ha')} prompts for them`,
    });

  const bytes = file === '-' ? await readStdin(MAX_BYTES) : readBytes(resolve(file), file, MAX_BYTES);
  const { machines, endpoint, unused } = await parse(bytes, file).catch((error: unknown) => {
    if (!(error instanceof InventoryError)) throw error;
    throw new BootstrapError('usage', `${option}: ${error.message}`, error.hint ? { hint: error.hint } : {});
  });

  const unusedEntries = unused
    .filter(({ names }) => names.length)
    .map(({ names, why }) => ({ path: names.join(', '), why }));
  // Only workers have a role. A cluster of only workers is valid, but not if the unused entries may contain the control plane.
  const hasNoControlPlane = machines.every(({ role }) => role);
  if (
    hasNoControlPlane &&
    (!machines.length || unused.some(({ names, mayBeMachines }) => mayBeMachines && names.length))
  ) {
    const hint = [
      'use the output of `terraform output -json` or `ansible-inventory --list` with the outputs or groups control_plane and workers, or lines such as cp1=10.0.0.11',
      ...unusedEntries.map(({ path, why }) => `${path}: ${why}`),
    ];
    throw new BootstrapError(
      'usage',
      `${option}: contains no ${machines.length ? 'control-plane nodes' : 'machines'}`,
      { hint: hint.join('\n  ') },
    );
  }

  const nodes = machines.map((machine) => ({ ...machine, source: `${option}: ${machine.name}` }));
  return {
    machines: [...nodes.filter(({ role }) => !role), ...nodes.filter(({ role }) => role)],
    endpoint,
    notCarried: unusedEntries.map(({ path, why }) => ({
      at: { path, origin: { kind: 'option', text: option } },
      message: why,
    })),
  };
}

const ZIP_SIGNATURE = 'PK\x03\x04';
const JSON_START = /^\s*[{[]/;
/** `[group]`, or a host with `ansible_…=`. */
const ANSIBLE_INI = /^\[[\w:.-]+\][ \t]*(?:$|[#;])|^\S+[ \t].*\bansible_\w+=/m;
const ANSIBLE_YAML = /^\s*(?:hosts|children):|^plugin: /m;
/** `name = [`, as printed by `terraform output`. */
const TERRAFORM_TEXT = /^[\w-]+ = [[{"<t]/m;
/** The start of `cp1=10.0.0.11,fd00::11` or `cp1 ubuntu@10.0.0.11`. */
const NAME_AND_ADDRESS = /^\s*[^\s=,;"]+[ \t=]+(?:\S+@)?(?:\d+\.|[\da-f]*:)/i;

async function parse(bytes: Buffer, file: string): Promise<Inventory> {
  if (bytes.subarray(0, 4).toString('latin1') === ZIP_SIGNATURE)
    throw new InventoryError('is a spreadsheet or an archive', 'save it as CSV');
  // Excel saves CSV in the code page of Windows, but the columns that are used contain only ASCII
  const text = textOf(Buffer.from(decodeText(bytes)), file === '-' ? 'standard input' : file, MAX_BYTES);

  const json = JSON_START.test(text) ? parseJson(text) : undefined;
  if (isMap(below(json, '_meta'))) return readAnsible(json);
  if (isMap(below(json, 'all', 'children')) || isMap(below(json, 'all', 'hosts'))) throw rawAnsibleError('JSON', file);
  if (json !== undefined) return readTerraform(json);

  if (ANSIBLE_INI.test(text)) throw rawAnsibleError('INI', file);
  // the message does not quote the file, whose values may be secret
  if (JSON_START.test(text)) throw new InventoryError('is not valid JSON');
  if (ANSIBLE_YAML.test(text)) throw rawAnsibleError('YAML', file);
  if (TERRAFORM_TEXT.test(text))
    throw new InventoryError("is Terraform's output for people", 'use `terraform output -json`');

  // The first line with a separator or an address decides between a list and CSV. Lines with only words are skipped, because they
  // may be the heading of a spreadsheet.
  const [first = ''] = text.split('\n').filter((line) => !/^\s*(?:#|$)/.test(line) && /[,;\t]|\d\.\d|:/.test(line));
  const hasSeparator = /[,;\t]/.test(first);
  const isList = !hasSeparator || NAME_AND_ADDRESS.test(first);
  return isList ? readList(text) : readCsv(text);
}

const rawAnsibleError = (format: string, file: string) =>
  new InventoryError(
    `is an Ansible inventory in ${format}`,
    `let Ansible read it: ${suggest(`ansible-inventory -i ${file === '-' ? 'FILE' : shellQuoted(file)} --list | bootstrap init --nodes -`)}`,
  );
