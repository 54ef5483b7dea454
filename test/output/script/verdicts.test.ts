import { cpSync, mkdtempSync, readFileSync, realpathSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import * as fc from 'fast-check';
import { afterAll, expect, test } from 'vitest';
import { parseDocument } from 'yaml';
import { workspaceFor } from '../../../src/cli/workspace.ts';
import { parsePath } from '../../../src/config/merge/set-option.ts';
import { renderClusterDirectory } from '../../../src/directory/cluster-directory.ts';
import { loadChecked } from '../../../src/directory/load/check-cluster.ts';
import { checkCopy } from '../../../src/output/script/workflow/check-copy.ts';
import { sourceOnDisk } from '../../../src/output/script/workflow/source.ts';
import { decodeSettings, encodeSettings } from '../../../src/output/user-data/workflow/first-settings.ts';
import { compareWithFirst } from '../../../src/output/user-data/workflow/running-cluster.ts';
import { clusterObjects } from '../../../src/render/cluster/cluster-objects.ts';
import { rejectionsOf } from '../../../src/rollout/evidence/evidence.ts';
import type { DeliveryMethod } from '../../../src/rules/delivery-methods.ts';
import { RuleError } from '../../../src/rules/reject-changes.ts';
import type { Rejection } from '../../../src/rules/rejection.ts';
import { RULES } from '../../../src/rules/rules.ts';
import type { Json } from '../../../src/util/json.ts';
import { changeBetween } from '../../rules/change.ts';
import { bootstrap, emptyDir, type Ran } from '../../support/cli.ts';
import { repository } from '../../support/repository.ts';
import { freePorts } from '../../world/ports.ts';
import { reportsIn } from './copies.ts';

// @module-tag slow: 115 s

/** To search further: `VERDICT_SEED=2 VERDICT_RUNS=10 npm run vitest -- verdicts`. The runs are for each edit. */
const SEED = Number(process.env['VERDICT_SEED'] ?? 1);
const RUNS = Number(process.env['VERDICT_RUNS'] ?? 1);

type Code = keyof typeof RULES;

/** The new values of the cluster file, by their paths. */
type Edit = Readonly<Record<string, Json>>;

const NEW_NODES = [8, 9].map((i) => ({ name: `cp${i}`, addresses: [`10.0.0.1${i}`] }));

/** Changes, each with a rule that it must meet, if any. */
const CHANGES: readonly (readonly [Edit, Code?])[] = [
  [{ 'spec.kubelet.config.maxPods': 200 }],
  [{ 'spec.networking.serviceSubnet': '10.32.0.0/16' }, 'subnets'],
  [{ 'spec.networking.dnsDomain': 'other.local' }, 'dns-domain'],
  [{ 'spec.networking.plugin': 'flannel', 'spec.networking.vxlanPort': null }, 'vxlan-port'],
  [{ 'spec.etcd.local.dataDir': '/data/etcd' }, 'etcd-data-directory'],
  [{ 'spec.apiServer.extraArgs.etcd-prefix': '/other' }, 'stored-data'],
  [{ 'spec.kubernetesVersion': 'v1.36.2' }, 'version-skew'],
  [{ 'spec.kubernetesVersion': 'v1.35.10' }, 'upgrade-by-new-machines'],
  [{ 'spec.controlPlaneEndpoint': 'other.example.com:6443' }, 'moved-endpoint'],
  [{ 'spec.profiles': ['ha'], 'spec.nodes.append': NEW_NODES }, 'new-etcd-member'],
  [{ 'spec.etcd.local.extraArgs.quota-backend-bytes': 1_000_000_000 }, 'lower-etcd-quota'],
  [{ 'spec.kubelet.config.podLogsDir': '/data/logs' }, 'kubelet-state'],
  [{ 'spec.nodes[0].providerID': 'lab://two' }, 'provider-id'],
];

/** Settings that every command rejects with status 65. */
const WRONG_SETTINGS: readonly Edit[] = [
  { 'spec.apiServer.extraArgs.no-such-flag': 1 },
  { 'spec.controllerManager.extraArgs.controllers': '-ttl' },
  { 'spec.apiServer.extraArgs.authorization-mode': 'RBAC' },
  { 'spec.etcd.backup.schedule': '0/24:00' },
  { 'spec.nodes.append': [{ name: 'w2', role: 'worker', addresses: ['10.100.0.5'] }] },
];

/** Commands that change no node. */
const EARLIER = [
  'render',
  'render --dry-run',
  'user-data --dry-run',
  'user-data --readable --out review',
  'certs renew',
  'plan --base HEAD',
] as const;

const situations = fc.record({
  cluster: fc.record({ members: fc.constantFrom(1, 3), hasWorker: fc.boolean() }),
  directory: fc.constantFrom('with nodes/', 'without nodes/', 'fresh clone'),
  earlier: fc.array(fc.constantFrom(...EARLIER), { maxLength: 2 }),
});
type Situation = typeof situations extends fc.Arbitrary<infer Drawn> ? Drawn : never;

const root = realpathSync(mkdtempSync(join(tmpdir(), 'bootstrap-test-')));
afterAll(() => rmSync(root, { recursive: true, force: true }));

const run = (dir: string, command: string) => bootstrap(dir, ...command.split(' '));

function copyOf(dir: string): string {
  const copy = realpathSync(emptyDir());
  cpSync(dir, copy, { recursive: true });
  return copy;
}

function applyEdit(dir: string, edit: Edit): void {
  const file = join(dir, 'cluster.yaml');
  const document = parseDocument(readFileSync(file, 'utf8'));
  for (const [path, value] of Object.entries(edit)) {
    const keys = parsePath(path);
    if (keys.at(-1) === 'append') for (const item of [value].flat()) document.addIn(keys.slice(0, -1), item);
    else if (value === null) document.deleteIn(keys);
    else document.setIn(keys, value);
  }
  writeFileSync(file, String(document));
}

async function stateOf(dir: string) {
  const workspace = workspaceFor({ dir });
  const config = await loadChecked(workspace, {});
  const rendered = await renderClusterDirectory(workspace, config, { dryRun: true });
  const { objects } = clusterObjects(config.cluster, rendered.identities, config.context);
  return { workspace, config, rendered, objects, cluster: config.cluster, fileSets: rendered.fileSets };
}
type State = Awaited<ReturnType<typeof stateOf>>;

/** A committed cluster whose machines have booted with its user-data. */
async function install({ members, hasWorker }: Situation['cluster']) {
  const dir = mkdtempSync(join(root, 'cluster'));
  const options = [
    `--profile ${members > 1 ? 'ha' : 'single'} --endpoint api.example.com`,
    ...Array.from({ length: members }, (_, i) => `--node cp${i + 1}=10.0.0.1${i + 1}`),
    ...(hasWorker ? ['--worker w1=10.0.0.21'] : []),
    '--set spec.kubernetesVersion=v1.34.3 --set spec.networking.vxlanPort=8475',
  ];
  expect(run(dir, `init ${options.join(' ')}`)).toMatchObject({ status: 0 });
  applyEdit(dir, { 'spec.nodes[0].providerID': 'lab://one' });
  expect(run(dir, 'user-data')).toMatchObject({ status: 0 });

  const { clone } = repository({}, dir);
  const state = await stateOf(dir);
  return { dir, clone, state, first: decodeSettings(encodeSettings(state) ?? '') };
}

const installed = new Map<string, ReturnType<typeof install>>();

/** The edited directory, after the earlier commands. */
async function prepare({ cluster, directory, earlier }: Situation, edit: Edit) {
  const before = await installed.getOrInsertComputed(JSON.stringify(cluster), () => install(cluster));
  const dir = directory === 'fresh clone' ? before.clone() : copyOf(before.dir);
  // git ignores the keys
  cpSync(join(before.dir, 'pki'), join(dir, 'pki'), { recursive: true });
  if (directory !== 'with nodes/') rmSync(join(dir, 'nodes'), { recursive: true, force: true });

  applyEdit(dir, edit);
  for (const command of earlier) run(dir, command);
  return { before, dir };
}

interface Verdict {
  /** The rules that the command reports as violated. */
  readonly codes: readonly string[];
  /** It says that another command decides. */
  readonly defers: boolean;
  readonly text: string;
}

function verdictOf({ status, stdout, stderr }: Ran): Verdict {
  const text = `${stderr}${stdout}`.replace(/\s+/g, ' ');
  expect([0, 2, 76], text).toContain(status);
  return { codes: codesIn(text.replace(UNDECIDED_RULES, '')), defers: / decides on /.test(text), text };
}

const UNDECIDED_RULES = /whether it passes .*? decides/g;
const codesIn = (text: string) => Object.keys(RULES).filter((code) => text.includes(`[${code}]`));
const codesOf = (rejections: readonly Rejection[]) => rejections.map(({ code }) => code ?? 'no code');
const blocking = (method: DeliveryMethod, codes: readonly string[]) =>
  codes.filter((code) => (RULES[code as Code].blocks as readonly DeliveryMethod[]).includes(method));

/** The check of the delivery script, for nodes that run the files of `before`. No API responds. */
async function deliverCopy(before: State, { workspace, fileSets }: State): Promise<Verdict> {
  const kubeconfig = join(workspace.dir, 'super-admin.conf');
  const server = `server: https://127.0.0.1:${await freePorts(1)}`;
  writeFileSync(kubeconfig, readFileSync(kubeconfig, 'utf8').replace(/server: .*/, server));

  const chosen = fileSets.map(({ node }) => node);
  const lines = chosen.flatMap((node) => {
    const files = before.fileSets.find((each) => each.node === node)?.files ?? [];
    const report = files.map(({ path, content }) => `file ${content.toString('base64')} ${path}`);
    return [...report, ...(files.length ? ['pod 0'] : []), `end ${node} 0`];
  });

  let text = '';
  const request = {
    workspace,
    source: sourceOnDisk(workspace),
    kubeconfig,
    chosen,
    reports: reportsIn(lines.join('\n')),
  };
  try {
    await checkCopy({ warn() {}, note: (note: string) => (text += note) } as never, request);
    return { codes: [], defers: / decides on /.test(text), text };
  } catch (error) {
    if (!(error instanceof RuleError)) throw error;
    return { codes: codesOf(error.rejections), defers: false, text: error.message };
  }
}

/** A preview names one of the rules that the deciding command finds, and none if that command finds none. */
function expectSame(preview: readonly string[], decided: readonly string[], text: string): void {
  if (decided.length)
    expect(
      preview.filter((code) => decided.includes(code)),
      text,
    ).not.toEqual([]);
  else expect(preview, text).toEqual([]);
}

/** The delivery script changes no API object. */
const OF_OBJECTS: readonly string[] = ['vxlan-port', 'network-plugin'];
/** `apply` asks each machine or Node, which `changeBetween` does not simulate. */
const OF_MACHINES: readonly string[] = ['provider-id'];
/** Only `--compare` has the evidence. */
const OF_COMPARISON: readonly string[] = ['moved-endpoint', 'moved-machine'];
const without = (codes: readonly string[], others: readonly string[]) => codes.filter((code) => !others.includes(code));

async function checkChange(situation: Situation, edit: Edit, rule: Code | undefined): Promise<void> {
  const { before, dir } = await prepare(situation, edit);
  const hasNodes = situation.directory === 'with nodes/';
  const isRendered = situation.earlier.some((command) => !/--dry-run|^plan/.test(command));

  expect(run(dir, 'config validate')).toMatchObject({ status: 0 });
  const review = verdictOf(run(dir, 'plan --base HEAD'));
  const userData = verdictOf(run(copyOf(dir), 'user-data'));
  const render = verdictOf(run(dir, 'render'));
  const after = await stateOf(dir);

  const ofApply = codesOf(await rejectionsOf(changeBetween(before.state, after)));
  expectSame(without(blocking('apply', review.codes), OF_MACHINES), ofApply, review.text);

  const script = await deliverCopy(before.state, after);
  expectSame(without(blocking('copy', review.codes), OF_OBJECTS), script.codes, `${review.text}\n${script.text}`);
  if (render.codes.length || (hasNodes && !isRendered))
    expectSame(without(render.codes, OF_OBJECTS), script.codes, `${render.text}\n${script.text}`);
  else expect(render.defers, render.text).toBe(true);
  if (!script.codes.length) expect(script.defers, script.text).toBe(true);

  const ofBoot = codesOf(before.first ? await compareWithFirst(after, before.first) : []);
  const leftToComparison = codesIn(review.text).filter((code) => ofBoot.includes(code));
  expectSame([...blocking('user-data', review.codes), ...leftToComparison], ofBoot, review.text);
  // nodes/ keeps the installed settings for user-data, also after a rendering
  if (userData.codes.length || hasNodes) expectSame(userData.codes, without(ofBoot, OF_COMPARISON), userData.text);
  if (ofBoot.length && !userData.codes.length) expect(userData.defers, userData.text).toBe(true);

  const decided = [...ofApply, ...script.codes, ...ofBoot];
  if (rule) expect(decided).toContain(rule);
  else expect(decided).toEqual([]);
}

async function checkWrongSetting(situation: Situation, edit: Edit): Promise<void> {
  const { dir } = await prepare(situation, edit);
  for (const command of ['config validate', 'plan --base HEAD', 'render', 'render --dry-run', 'user-data']) {
    const { status, stderr } = run(copyOf(dir), command);
    expect(status, `${command}: ${stderr}`).toBe(65);
  }
}

/** Each edit gets other situations. They are not shrunk, because one case takes seconds. */
const inDrawnSituations = (index: number, check: (situation: Situation) => Promise<void>) =>
  fc.assert(fc.asyncProperty(situations, check), {
    seed: SEED * 1000 + index,
    numRuns: RUNS,
    endOnFailure: true,
  });

const OPTIONS = { timeout: 120_000 * RUNS };

test.for(CHANGES.map(([edit, rule], index) => ({ title: JSON.stringify(edit), edit, rule, index })))(
  'for each delivery method, all commands agree on $title',
  OPTIONS,
  ({ edit, rule, index }) => inDrawnSituations(index, (situation) => checkChange(situation, edit, rule)),
);

test.for(WRONG_SETTINGS.map((edit, index) => ({ title: JSON.stringify(edit), edit, index })))(
  'every command rejects $title with status 65',
  OPTIONS,
  ({ edit, index }) => inDrawnSituations(500 + index, (situation) => checkWrongSetting(situation, edit)),
);
