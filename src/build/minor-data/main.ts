import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { errorText } from '../../util/errors.ts';
import { measure } from './measure.ts';
import { expectAll, type Programs, programsIn } from './programs.ts';
import { type Difference, differences, formatData, joinPatches, KINDS, PROGRAMS, parseData } from './tables.ts';
import { toDecide } from './to-decide.ts';

/** `npm run minor-data`: generates the data of a Kubernetes minor version, such as its flags and feature gates, by running its programs. */

const USAGE = `usage: npm run minor-data -- DIR [--data DIR]

Writes src/kubernetes/data/1.NN.json from the programs in DIR, and lists what is left to decide.
DIR contains ${PROGRAMS.join(', ')}, and optionally kube-proxy, kubeadm and etcd.
Without etcd in DIR, the one in PATH is used.

  --data DIR   read and write this copy of src/kubernetes/data`;

/** The script starts itself again in new namespaces. This variable marks that second run, and names its temporary directory. */
const WORK_VARIABLE = 'MINOR_DATA_WORK';

/** The programs get no network, and end with the script. Root is not needed. */
async function runInNamespaces() {
  const work = mkdtempSync(join(tmpdir(), 'minor-data-'));
  const flags = ['--user', '--map-root-user', '--net', '--pid', '--fork', '--kill-child'];
  const inside = spawn('unshare', [...flags, process.execPath, ...process.execArgv, ...process.argv.slice(1)], {
    stdio: 'inherit',
    env: { ...process.env, [WORK_VARIABLE]: work },
  });
  // the first process of a PID namespace ignores other signals
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(signal, () => inside.kill('SIGKILL'));

  try {
    const [status] = await once(inside, 'close');
    return Number(status ?? 1);
  } catch (error) {
    throw new Error(`${errorText(error)}. Run this script on Linux, with util-linux`);
  } finally {
    rmSync(work, { recursive: true, force: true, maxRetries: 3 });
  }
}

function versionOf(programs: Programs) {
  const versions = PROGRAMS.flatMap((program) =>
    expectAll(programs.run(program, '--version'), /^Kubernetes v(1\.\d+\.\d+)/gm, `the version of ${program}`).flat(),
  );
  const [version = ''] = versions;
  if (new Set(versions).size === 1) return version;

  const each = PROGRAMS.map((program, i) => `${program} ${versions[i]}`);
  throw new Error(`the programs have different versions: ${each.join(', ')}. Use those of one release`);
}

function print(title: string, lines: readonly string[]) {
  if (lines.length) console.log(`\n${title}\n${lines.map((line) => `  ${line}`).join('\n')}`);
}

function describe({ kind, name, before, after }: Difference) {
  if (before === undefined) return `${kind} ${name}: only in the programs`;
  if (after === undefined) return `${kind} ${name}: only in the file`;
  return `${kind} ${name}: "${before}" in the file, "${after}" in the programs`;
}

async function writeData(programs: Programs, directory: string) {
  const version = versionOf(programs);
  const minor = Number(version.split('.')[1]);
  const fileOf = (one: number) => join(directory, `1.${one}.json`);
  const read = (one: number) => parseData(readFileSync(fileOf(one), 'utf8'));

  const minors = readdirSync(directory).flatMap((name) => /^1\.(\d+)\.json$/.exec(name)?.slice(1).map(Number) ?? []);
  minors.sort((a, b) => a - b);
  // the previous minor version, or the next one if this is the oldest
  const nearest = minors.findLast((one) => one < minor) ?? minors.find((one) => one > minor);
  if (nearest === undefined) throw new Error(`${directory} has no file of another minor version: copy one there`);
  const nearestData = read(nearest);
  const existing = minors.includes(minor) ? read(minor) : undefined;

  const { data: measured, toCheck } = await measure(programs, version, nearestData);
  const data = existing ? joinPatches(existing, measured) : measured;
  const decisions = toDecide(programs, data, nearest < minor ? nearestData : undefined, directory);

  const isSame = existing !== undefined && readFileSync(fileOf(minor), 'utf8') === formatData(data);
  writeFileSync(fileOf(minor), formatData(data));

  const entries = KINDS.reduce((sum, kind) => sum + Object.keys(measured[kind]).length, 0);
  console.log(
    `${isSame ? 'Unchanged:' : 'Wrote'} ${fileOf(minor)}. The programs of ${version} have ${entries} entries.`,
  );
  if (existing) {
    const outcome =
      existing.version === version
        ? 'it was replaced'
        : `it keeps the names of both, and the values of ${data.version}`;
    print(
      `Differences from the file, which was made from ${existing.version}; ${outcome}:`,
      differences(existing, measured).map(describe),
    );
  }

  print('To check by hand:', toCheck);
  console.log('\nTo decide by hand, in src/kubernetes:');
  for (const [file, lines] of Object.entries(decisions)) print(file, lines);
}

function readArguments() {
  try {
    const { values, positionals } = parseArgs({ options: { data: { type: 'string' } }, allowPositionals: true });
    const [bin, ...more] = positionals;
    // npm changes to the root of the repository
    const from = process.env['INIT_CWD'] ?? '.';
    const data = values.data ?? join(import.meta.dirname, '../../kubernetes/data');
    return bin === undefined || more.length ? undefined : { bin: resolve(from, bin), data: resolve(from, data) };
  } catch {
    return undefined;
  }
}

async function main() {
  const given = readArguments();
  if (!given) {
    console.error(USAGE);
    return 64;
  }

  const missing = PROGRAMS.filter((program) => !existsSync(join(given.bin, program)));
  if (missing.length) throw new Error(`${given.bin} has no ${missing.join(', ')}: add the programs of the release`);

  const work = process.env[WORK_VARIABLE];
  if (!work) return runInNamespaces();

  execFileSync('ip', ['link', 'set', 'lo', 'up'], { env: { PATH: `${process.env['PATH']}:/usr/sbin:/sbin` } });
  await writeData(programsIn(given.bin, work), given.data);
  return 0;
}

process.exitCode = await main().catch((error) => {
  console.error(`error: ${errorText(error)}`);
  return 1;
});
