import { readdirSync, readFileSync } from 'node:fs';
import { dirname, join, sep } from 'node:path';
import { fileURLToPath } from 'node:url';
import { expect, test } from 'vitest';
import { findUnawaitedReturns } from './support/unawaited-returns.ts';

const ROOT = fileURLToPath(new URL('..', import.meta.url));

/** All sources below `src` or `test`, with the modules of `src` that each imports. */
const sourcesIn = (folder: string): readonly { readonly file: string; readonly imports: readonly string[] }[] =>
  readdirSync(join(ROOT, folder), { recursive: true, encoding: 'utf8' })
    .filter((name) => name.endsWith('.ts'))
    .map((name) => {
      const file = join(folder, name);
      const found = readFileSync(join(ROOT, file), 'utf8').matchAll(/(?:from|import) ?\(?'(\.[^']+)'/g);
      const imports = [...found].map(([, path = '']) => join(dirname(file), path));
      return { file, imports: imports.filter((path) => path.startsWith(`src${sep}`)) };
    });

/** The zx script and user-data keep the steps of their commands next to their files. */
const OUTPUT_WORKFLOW = /^src\/output\/([\w-]+)\/workflow\//;

/** `pki` of `src/pki/rotation/phases.ts`. */
const folderOf = (file: string): string => (OUTPUT_WORKFLOW.test(file) ? 'workflows' : (file.split(sep)[1] ?? ''));

const sources = sourcesIn('src');
const between = sources.flatMap(({ file, imports }) =>
  imports.filter((path) => folderOf(path) !== folderOf(file)).map((path) => ({ file, path })),
);

test('imports go down the list of folders in docs/architecture.md, never up', () => {
  const rows = readFileSync(join(ROOT, 'docs/architecture.md'), 'utf8').matchAll(/^\| (`src\/.*?`) \|/gm);
  const order = [...rows].flatMap(([, names = '']) => [...names.matchAll(/src\/([\w-]+)/g)].map(([, name]) => name));
  expect(order.length).toBeGreaterThan(10);
  // made at build time, known to all
  const ranked = between.filter(({ file, path }) => order.includes(folderOf(file)) && folderOf(path) !== 'generated');
  expect(ranked.filter(({ file, path }) => order.indexOf(folderOf(path)) <= order.indexOf(folderOf(file)))).toEqual([]);
});

function findCycles(names: readonly string[], importsOf: (name: string) => readonly string[]) {
  const done = new Set<string>();
  const cyclesFrom = (name: string, path: readonly string[]): readonly string[] => {
    if (path.includes(name)) return [[...path.slice(path.indexOf(name)), name].join(' → ')];
    if (done.has(name)) return [];
    done.add(name);
    return importsOf(name).flatMap((next) => cyclesFrom(next, [...path, name]));
  };
  return names.flatMap((name) => cyclesFrom(name, []));
}

/** The modules that are loaded together with this one: without types and dynamic imports. */
function staticImportsOf(file: string): readonly string[] {
  const text = readFileSync(join(ROOT, file), 'utf8');
  const found = text.matchAll(/^(?:import|export) (?!type )(?:[^;']*from )?'(\.[^']+\.ts)'/gm);
  return [...found].map(([, path = '']) => join(dirname(file), path));
}

test('no module imports itself through others at run time', () => {
  const files = sources.map(({ file }) => file);
  expect(findCycles(files, staticImportsOf)).toEqual([]);
});

const FOR_RUNNING_CLUSTERS = ['rollout', 'health', 'machines', 'clients'];

const isForRunningClusters = (file: string): boolean => FOR_RUNNING_CLUSTERS.includes(folderOf(file));

test('generating files loads no code for running clusters', () => {
  const entries = [
    'src/cli/main.ts',
    'src/cli/commands/init/init.ts',
    'src/cli/commands/render.ts',
    'src/cli/commands/user-data.ts',
    'src/output/user-data/workflow/outdated.ts',
  ];
  // for each module, the imports that lead to it; the loop also visits those that it adds
  const chains = new Map(entries.map((file) => [file, file]));
  for (const [file, chain] of chains) {
    if (isForRunningClusters(file)) continue;
    for (const path of staticImportsOf(file)) if (!chains.has(path)) chains.set(path, `${chain} → ${path}`);
  }

  expect([...chains.keys()]).toContain('src/rules/without-apply.ts');
  expect([...chains].filter(([file]) => isForRunningClusters(file)).map(([, chain]) => chain)).toEqual([]);
});

test('the rules in src/rules import nothing from the code for running clusters, not even types', () => {
  const imports = between.filter(({ file }) => folderOf(file) === 'rules');
  expect(imports).not.toEqual([]);
  expect(imports.filter(({ path }) => isForRunningClusters(path))).toEqual([]);
});

test('no workflow imports itself through others, not even types', () => {
  const workflowOf = (file: string) => (folderOf(file) === 'workflows' ? file.split(sep).slice(2, 3) : []);
  const importsOf = (workflow: string) =>
    sources
      .filter(({ file }) => workflowOf(file).includes(workflow))
      .flatMap(({ imports }) => imports.flatMap(workflowOf))
      .filter((other) => other !== workflow);
  expect(importsOf('recovery')).toContain('apply');
  expect(findCycles([...readdirSync(join(ROOT, 'src/workflows')), 'script', 'user-data'], importsOf)).toEqual([]);
});

test('a folder is reached through the modules that other folders use; only its own tests look further in', () => {
  const open = new Set(between.map(({ path }) => path));
  const inner = sourcesIn('test').flatMap(({ file, imports }) =>
    imports
      .filter((path) => !open.has(path) && ![path.split(sep)[1], folderOf(path)].includes(folderOf(file)))
      // shared helpers build the fixtures of several folders
      .filter(() => folderOf(file) !== 'support')
      // no folder imports the command line, so all tests may use its texts
      .filter((path) => !['cli', 'build'].includes(folderOf(path)))
      .map((path) => `${file} reaches into ${path}`),
  );
  expect(inner).toEqual([]);
});

test('only src/session connects to machines, rejects an outdated directory and writes the history', () => {
  const callers = (name: string) =>
    sources
      .filter(({ file }) => new RegExp(`(?<!function )\\b${name}\\(`).test(readFileSync(join(ROOT, file), 'utf8')))
      .map(({ file }) => folderOf(file));
  for (const name of ['openTransport', 'openConnections', 'findApi', 'rejectOutdatedDirectory', 'recordInHistory'])
    expect([name, ...new Set(callers(name))]).toEqual([name, 'session']);
  expect(callers('openChange')).not.toContain('cli');
});

test('no function closes a resource while the work that it returns is still running', () => {
  const mistake = 'async function f() { await using a = open(); return a ? use(a) : 1; }';
  expect(findUnawaitedReturns(mistake)).toHaveLength(1);

  const found = sources.flatMap(({ file }) => {
    const text = readFileSync(join(ROOT, file), 'utf8');
    if (!/\busing \w+ =/.test(text)) return [];
    return findUnawaitedReturns(text).map((offset) => `${file}: return await ${text.slice(offset, offset + 40)}`);
  });
  expect(found).toEqual([]);
});

test('only disrupt-node.ts issues a permit, and nothing stops or restarts without one', () => {
  const outside = sources.filter(({ file }) => !['machines', 'generated'].includes(folderOf(file)));
  const filesWith = (pattern: RegExp) =>
    outside.flatMap(({ file }) => (pattern.test(readFileSync(join(ROOT, file), 'utf8')) ? file : []));
  expect(filesWith(/as (?:unknown as )?Permit\b/)).toEqual(['src/rollout/disrupt-node.ts']);
  expect(filesWith(/\bComplete(?:Agent|Packages)\b/)).toEqual([]);
  // the types hide these, except where a module opens its own agent
  const operations =
    'activate|rollBack|renewKubelet|reboot|reset|restart\\w+|resetPodNetwork|discardMember|endRestore|install|back|prepareMachine';
  expect(filesWith(new RegExp(`\\b(?:agent|packages)\\??\\.(?:(?:${operations})\\(|\\w+\\('(?:stop|hide))`))).toEqual(
    [],
  );
  expect(filesWith(/\bwithoutGates\(/).sort()).toEqual([
    'src/rollout/control-plane/all-at-once.ts',
    'src/rollout/control-plane/roll-back-unconfirmed.ts',
    'src/workflows/apply/finish/old-machines.ts',
    'src/workflows/apply/finish/restored-network.ts',
    'src/workflows/apply/objects/restored-trust.ts',
    'src/workflows/apply/prepare/packages.ts',
    'src/workflows/nodes/reset.ts',
    'src/workflows/preflight.ts',
    'src/workflows/recovery/restore-steps.ts',
    'src/workflows/recovery/restore.ts',
  ]);
});

test('only run-program.ts starts programs', () => {
  const starting = sources
    .filter(({ file }) => !['build', 'generated'].includes(folderOf(file)))
    .filter(({ file }) =>
      /(?:from |import ?\(?|require\()'(?:(?:node:)?child_process|zx(?:\/\w+)?)'/.test(
        readFileSync(join(ROOT, file), 'utf8'),
      ),
    );
  expect(starting.map(({ file }) => file)).toEqual(['src/util/run-program.ts']);
});

test('`status` imports nothing from `apply`', () => {
  const reached = new Set(['src/workflows/status/observe-cluster.ts']);
  for (const file of reached)
    for (const path of sources.find((each) => each.file === file)?.imports ?? []) reached.add(path);
  expect(reached).toContain('src/workflows/status/observe-health.ts');
  expect([...reached].filter((file) => file.startsWith('src/workflows/apply/'))).toEqual([]);
});

test('only node-objects.ts reads Nodes and Leases, except for locks and for changes of these objects', () => {
  const usesPaths = ({ file }: { readonly file: string }) => {
    const text = readFileSync(join(ROOT, file), 'utf8');
    // the API server forwards these requests to a kubelet
    const own = text.replaceAll(/\$\{PATHS\.nodes\.named\([^}]*\}\/proxy\//g, '');
    return /\bPATHS\.(?:nodes|leases)\b|(?:get|readObject)\([^)]*leasePath\(|['`]\/api\/v1\/nodes/.test(own);
  };
  const users = sources.filter(({ file }) => !['build', 'generated'].includes(folderOf(file))).filter(usesPaths);
  expect(users.map(({ file }) => file).sort()).toEqual(
    [
      'src/kubernetes/api/objects.ts',
      // serves them from etcd data
      'src/health/etcd/data/stored-objects.ts',
      'src/health/state/node-objects.ts',
      // the lock
      'src/session/object-lock.ts',
      // changes, their dry runs and watches
      'src/health/checks/api-checks.ts',
      'src/rollout/drain.ts',
      'src/rollout/objects/apply-objects.ts',
      'src/rollout/objects/mark-nodes.ts',
      'src/workflows/apply/control-plane/provider-ids.ts',
      'src/workflows/apply/finish/upkeep.ts',
      'src/workflows/kubeadm/export-kubeadm.ts',
      'src/workflows/nodes/pool/old-machine.ts',
      'src/workflows/smoke-test/update-records.ts',
      // the size of a page, and the test of a reader's credentials
      'src/clients/api-client.ts',
      'src/session/reader.ts',
    ].sort(),
  );
});
