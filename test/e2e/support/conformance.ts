import { existsSync, mkdirSync, readFileSync, rmSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { CLUSTER, KUBE_BIN, RIG } from './places.ts';
import { tryRig } from './rig.ts';

/** Directory with `e2e.test` and `ginkgo`. */
const CONFORMANCE_BIN = resolve(process.env['CONFORMANCE_BIN'] || '/opt/kube-conformance');
/** Directory with the logs and reports of the last run. Unlike the logs of other scenarios, they are also kept after a success. */
export const REPORTS = join(RIG, 'conformance');
/** The image that `conformance-images.py` creates last. */
const LAST_IMAGE = 'conformance-nautilus-1.7';

const OUTCOMES = ['passed', 'failed', 'unfinished', 'excluded'] as const;

export interface Result {
  readonly name: string;
  /** `unfinished`: interrupted or not started within the time limit. `excluded`: the rig cannot run it. */
  readonly outcome: (typeof OUTCOMES)[number];
  readonly message?: string;
}

export interface Group {
  /** Name of its log and its report. */
  readonly name: string;
  /** A label filter of Ginkgo. */
  readonly labels: string;
  readonly processes: number;
}

/** An entry of Ginkgo's JSON report: a test, or the setup of the suite. */
interface SpecReport {
  readonly ContainerHierarchyTexts: readonly string[] | null;
  readonly LeafNodeType: string;
  readonly LeafNodeText: string;
  readonly State: string;
  readonly Failure?: { readonly Message: string };
}

/** Deletes the reports of the previous run. @throws Error if programs or images are missing */
export function prepareConformance(): void {
  const missing = ['e2e.test', 'ginkgo'].filter((name) => !existsSync(join(CONFORMANCE_BIN, name)));
  if (missing.length) throw new Error(`CONFORMANCE_BIN: ${missing.join(', ')} not found in ${CONFORMANCE_BIN}`);
  if (!existsSync(join(RIG, 'images', LAST_IMAGE)))
    throw new Error('the rig has no test images; create them with test/e2e/programs/conformance-images.py');
  rmSync(REPORTS, { recursive: true, force: true });
  mkdirSync(REPORTS, { recursive: true, mode: 0o700 });
}

/** Returns the names of the conformance tests that match a regular expression. Needs the rig, but no cluster. */
export async function listTests(focus: string): Promise<readonly string[]> {
  const specs = await ginkgo('list', ['--dry-run', '--label-filter=Conformance', `--focus=${focus}`], []);
  return specs.filter((spec) => isTest(spec) && spec.State === 'passed').map(nameOf);
}

/**
 * Runs the conformance tests of a group that match `focus`, except those in `skip`, and returns the results of the tests that finished.
 * After `seconds`, Ginkgo interrupts the running tests and still writes its report.
 */
export async function runTests(
  { name, labels, processes }: Group,
  options: { readonly focus: string; readonly skip: readonly string[]; readonly seconds: number },
): Promise<readonly Result[]> {
  if (options.seconds < 1) return [];
  const specs = await ginkgo(
    name,
    [
      `--label-filter=Conformance && ${labels}`,
      `--focus=${options.focus}`,
      ...options.skip.map((text) => `--skip=${text.replace(/[\\^$.*+?()[\]{}|]/g, '\\$&')}`),
      `--procs=${processes}`,
      `--timeout=${Math.floor(options.seconds)}s`,
      '-v',
    ],
    [`--kubeconfig=${join(CLUSTER, 'admin.conf')}`, `--kubectl-path=${join(KUBE_BIN, 'kubectl')}`],
  );
  return specs.flatMap((spec): Result[] => {
    const message = spec.Failure?.Message;
    if (spec.State === 'passed') return isTest(spec) ? [{ name: nameOf(spec), outcome: 'passed' }] : [];
    // tests that were not selected or not started have no message; a conformance test that skips itself has one, and counts as failed
    if (message === undefined || message.startsWith('A suite timeout occurred')) return [];
    return [{ name: nameOf(spec), outcome: 'failed', message }];
  });
}

/** Returns the number of tests by SIG and outcome, as a Markdown table. */
export function tableBySig(results: readonly Result[]): string {
  const sigOf = ({ name }: Result) => /\[sig-([a-z-]+)\]/.exec(name)?.[1] ?? 'setup';
  const row = (title: string, some: readonly Result[]) => [
    title,
    some.length,
    ...OUTCOMES.map((wanted) => some.filter(({ outcome }) => outcome === wanted).length),
  ];
  const sigs = [...new Set(results.map(sigOf))].sort();
  const head = ['SIG', 'tests', ...OUTCOMES];
  const rows = sigs.map((sig) =>
    row(
      sig,
      results.filter((result) => sigOf(result) === sig),
    ),
  );
  return [head, head.map(() => '---'), ...rows, row('all', results)]
    .map((cells) => `| ${cells.join(' | ')} |`)
    .join('\n');
}

const isTest = (spec: SpecReport) => spec.LeafNodeType === 'It';
const nameOf = (spec: SpecReport) =>
  isTest(spec) ? [...(spec.ContainerHierarchyTexts ?? []), spec.LeafNodeText].join(' ').trim() : spec.LeafNodeType;

/** Runs `e2e.test` with access to the hosts, and returns its report. @throws Error if it writes no report */
async function ginkgo(
  name: string,
  options: readonly string[],
  testOptions: readonly string[],
): Promise<readonly SpecReport[]> {
  const log = join(REPORTS, `${name}.log`);
  const report = join(REPORTS, `${name}.json`);
  const { status, stderr } = await tryRig(
    'admin',
    // without the proxy settings and the kubectl cache of the user
    ...['env', '-i', `PATH=${KUBE_BIN}:${process.env['PATH']}`, `HOME=${REPORTS}`],
    ...['sh', '-c', 'exec "$@" > "$0" 2>&1', log],
    join(CONFORMANCE_BIN, 'ginkgo'),
    ...['--no-color', '--silence-skips', `--output-dir=${REPORTS}`, `--json-report=${name}.json`, ...options],
    ...[join(CONFORMANCE_BIN, 'e2e.test'), '--', '--provider=skeleton', ...testOptions],
  );
  if (!existsSync(report)) throw new Error(`ginkgo: status ${status} without a report; see ${log}\n${stderr}`);
  const suites: readonly { readonly SpecReports: readonly SpecReport[] | null }[] = JSON.parse(
    readFileSync(report, 'utf8'),
  );
  return suites.flatMap(({ SpecReports }) => SpecReports ?? []);
}
