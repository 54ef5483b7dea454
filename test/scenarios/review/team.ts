import { spawnSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { appendFileSync, lstatSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { expect } from 'vitest';
import { parse, stringify } from 'yaml';
import { parsePath } from '../../../src/config/merge/set-option.ts';
import type { Ran } from '../../support/cli.ts';
import { fakeContainerd } from '../../support/containerd.ts';
import { changed } from '../../support/field-changes.ts';
import { repository } from '../../support/repository.ts';
import { alive, begin, run } from '../../world/commands.ts';
import { runEtcdctl } from '../../world/etcdctl.ts';
import { at, type Json, type JsonMap, listAt, textAt } from '../../world/json.ts';
import { eventually, startWorld, type World } from '../../world/world.ts';
import { type Edit, FILES, VERSION } from './edits.ts';

/** The content of a commit. */
export interface Settings {
  /** Default: cp1. */
  readonly controlPlane?: readonly string[];
  readonly file?: Edit;
  /** Fields that a profile cannot have go into the cluster file. */
  readonly profile?: Edit;
}

/** What a commit does, as sorted lines such as `cp1 restarts etcd`. */
type Effects = readonly string[];

/** Each comparison is appended to this file as a line of JSON, with the prediction of the build in REVIEW_WITH. */
const LOG = process.env['REVIEW_LOG'];
const OTHER_BUILD = process.env['REVIEW_WITH'];

const NEEDS_KEYS = 'someone with keys must act first';
const REJECTED = 'rejected';

/** Errors of `apply` that no file in git shows (docs/reference/safeguards.md#reviews). */
const NOT_IN_GIT = /`bootstrap bundle create`|the issuer \S+ cannot be used|could not read secrets that|no CNI plugins/;

export type Team = Awaited<ReturnType<typeof startTeam>>;

/** A running cluster in a git repository with its keys, whose pull requests are reviewed and applied like in a pipeline. */
export async function startTeam(machines: number, first: Settings = {}) {
  const world = await startWorld({ nodes: machines, version: VERSION });
  const names = [...world.names, 'w1', 'w2'];
  for (const name of ['w1', 'w2']) await world.host(name);
  for (const name of names) await installContainerd(world, name);

  for (const [name, text] of Object.entries(FILES)) writeFileSync(join(world.dir, name), text);
  mkdirSync(join(world.dir, 'serve'));
  writeSettings(world, first);
  run(world.dir, ['init'], { status: 0 });
  run(world.dir, ['apply', '--yes'], { status: 0 });
  const repo = repository({}, world.dir);
  const commit = () => {
    repo.git('add', '--force', 'pki');
    repo.commit();
  };
  commit();

  /** Reviews the working tree, applies it, and compares. */
  async function compare(title: string) {
    const args = ['plan', '--base', 'HEAD', '-o', 'json'];
    const review = await begin(world.dir, args).ended;
    const other = OTHER_BUILD && spawnSync('node', [OTHER_BUILD, ...args], { cwd: world.dir, encoding: 'utf8' });
    const { applied, effects } = await observeApply(world, names);

    const result = { title, predicted: predictionOf(review), observed: effects, status: applied.status };
    const stderrOf = { review: review.stderr, apply: applied.stderr };
    if (LOG) appendFileSync(LOG, `${JSON.stringify({ ...result, other: other && predictionOf(other), stderrOf })}\n`);
    return { ...result, stderrOf };
  }

  /** Expects the review to agree with `apply`, also after a `render` that had to run first. Settings that were not applied are reverted. */
  async function merge(title: string, settings: Settings) {
    writeSettings(world, settings);
    const results = [await compare(title)];
    const needsRender = results[0]?.observed.includes(NEEDS_KEYS);
    if (needsRender && (await begin(world.dir, ['render']).ended).status === 0)
      results.push(await compare(`${title}, rendered`));

    const isApplied = results.at(-1)?.status === 0;
    if (isApplied) commit();
    else {
      repo.git('checkout', '--', '.');
      repo.git('clean', '-qfdx', 'pki');
    }
    // a failed rollout may have changed some nodes
    if (results.at(-1)?.status === 1) {
      const { status, stderr } = await begin(world.dir, ['apply', '--frozen', '--yes']).ended;
      expect(status, stderr).toBe(0);
    }
    // `apply` checks the keys first, so it only rejects the change itself after `render`
    const isRejectedLater = results[0]?.predicted.includes(REJECTED) && results[1]?.observed.includes(REJECTED);
    const compared = results.slice(isRejectedLater ? 1 : 0).filter(({ stderrOf }) => !NOT_IN_GIT.test(stderrOf.apply));
    // only the nodes record that their certificates still have the name of the previous endpoint
    const returnsToEndpoint = title.includes('-spec.controlPlaneEndpoint');
    const known = (lines: Effects) => lines.filter((line) => !(returnsToEndpoint && line.includes('pki/apiserver.')));
    for (const { title, predicted, observed, stderrOf } of compared)
      expect.soft(known(predicted), `${title}\n${stderrOf.review}${stderrOf.apply}`).toEqual(known(observed));
    return { effects: results.at(-1)?.observed, isApplied };
  }

  return { merge };
}

async function installContainerd(world: World, name: string): Promise<void> {
  const { root, state } = world.node(name);
  writeFileSync(join(state, 'has-registry'), '');
  writeFileSync(join(root, 'usr/bin/containerd'), fakeContainerd('2.1.9'), { mode: 0o755 });
  const unit = '[Service]\nExecStart=/usr/bin/containerd\n[Install]\nWantedBy=multi-user.target\n';
  writeFileSync(join(root, 'usr/lib/systemd/system/containerd.service'), unit);
  await world.node(name).ssh('systemctl daemon-reload && systemctl enable containerd && systemctl start containerd');
}

function writeSettings(world: World, { controlPlane = ['cp1'], file = {}, profile = {} }: Settings): void {
  const absent = world.names.filter((name) => !controlPlane.includes(name));
  const path = world.clusterFile({ nodes: Object.fromEntries(absent.map((name) => [name, null])) });
  const { spec, ...head } = parse(readFileSync(path, 'utf8'));
  const {
    profiles: _,
    nodes,
    etcd: { backup, ...etcd },
    ...shared
  } = spec;
  const listed: JsonMap[] = nodes.filter(({ name }: JsonMap) => name !== 'w2' || file['w2'] || profile['w2']);

  // the cluster file would override the profile, so the settings that edits change start in the profile
  const documents: Record<'file' | 'profile', Json> = {
    file: { ...head, spec: { etcd, profiles: ['./team.yaml'], nodes: listed } },
    profile: { ...head, kind: 'Profile', spec: { ...shared, etcd: { backup } } },
  };
  for (const [place, edit] of [['profile', profile] as const, ['file', file] as const])
    for (const [field, value] of Object.entries(edit).filter(([field]) => field !== 'w2')) {
      const index = listed.findIndex(({ name }) => field.startsWith(`${name}.`));
      const segments = parsePath(index < 0 ? field : field.replace(/^\w+/, `spec.nodes[${index}]`));
      const target = /^spec\.(?!profiles)/.test(field) ? place : 'file';
      documents[target] = changed(documents[target], segments, value);
    }

  const textOf = (document: Json) => stringify(document).replace('ENDPOINT_PORT', String(world.endpointPort));
  writeFileSync(path, textOf(documents.file));
  writeFileSync(join(world.dir, 'team.yaml'), textOf(documents.profile));
}

function predictionOf({ status, stdout }: Ran): Effects {
  if (status !== 0 && status !== 2) return [REJECTED];
  const review: Json = JSON.parse(stdout);
  if (listAt(review, 'prerequisites').length) return [NEEDS_KEYS];

  const lines: string[] = [];
  for (const plan of listAt(review, 'nodes')) {
    const node = textAt(plan, 'node');
    const files = listAt(plan, 'files');
    for (const file of files) lines.push(`${node} changes ${textAt(file, 'path')}`);
    for (const pod of listAt(plan, 'pods'))
      lines.push(`${node} ${textAt(pod, 'kind')}s ${textAt(pod, 'pod').replace('default/', '')}`);
    if (files.some((file) => textAt(file, 'effect') === 'runtime')) lines.push(`${node} restarts containerd`);
    if (textAt(plan, 'kubelet', 'action') !== 'none') lines.push(`${node} restarts kubelet`);
    if (/node is drained/.test(listAt(plan, 'kubelet', 'why').join())) lines.push(`${node} is drained`);
  }
  for (const change of listAt(review, 'packages')) {
    const node = textAt(change, 'node');
    if (at(change, 'drains')) lines.push(`${node} is drained`);
    for (const each of listAt(change, 'programs').filter((each) => textAt(each, 'program') === 'kubelet'))
      if (textAt(each, 'from')) lines.push(`${node} restarts kubelet`, `${node} gets kubelet v${textAt(each, 'to')}`);
  }
  for (const member of listAt(review, 'members'))
    lines.push(`${textAt(member, 'name')} ${textAt(member, 'kind')} etcd`);
  for (const node of listAt(review, 'removed')) lines.push(`${node} is removed`);
  return [...new Set(lines)].sort();
}

/** Runs `apply --frozen`, and reads its effects from the machines, the API and etcd. */
async function observeApply(world: World, names: readonly string[]) {
  const before = await readCluster(world, names);
  const command = begin(world.dir, ['apply', '--frozen', '--yes']);
  const cordoned = new Set<string>();
  while (command.isRunning()) {
    for (const node of await readNodes(world).catch(() => []))
      if (at(node, 'spec', 'unschedulable')) cordoned.add(textAt(node, 'metadata', 'name'));
    await delay(250);
  }
  const applied = await command.ended;
  const after = await readCluster(world, names);

  const removed = before.nodes.filter((node) => !after.nodes.includes(node));
  const lines = [
    ...removed.map((node) => `${node} is removed`),
    ...[...cordoned].filter((node) => !removed.includes(node)).map((node) => `${node} is drained`),
    ...differences(before.members, after.members, ['joins', 'moves', 'leaves']).map(
      ([name, verb]) => `${name} ${verb} etcd`,
    ),
  ];
  for (const [node, old] of before.machines) {
    const now = after.machines.get(node) ?? old;
    // a removed machine keeps running until it is reset
    if (!after.nodes.includes(node)) continue;

    for (const [path] of differences(old.files, now.files)) lines.push(`${node} changes ${path}`);
    for (const [pod, verb] of differences(old.pods, now.pods)) lines.push(`${node} ${verb} ${pod}`);
    const calls = now.systemctl.slice(old.systemctl.length);
    for (const unit of ['kubelet', 'containerd'])
      if (calls.some((call) => /\b(?:re)?start\b/.test(call) && call.includes(unit)))
        lines.push(`${node} restarts ${unit}`);
    if (old.kubelet !== now.kubelet) lines.push(`${node} gets kubelet ${now.kubelet}`);
  }

  if (applied.status === 1) lines.push('fails');
  else if (applied.status !== 0)
    lines.push(/^error: (?:--frozen: |spec.pki.encryption is age)/m.test(applied.stderr) ? NEEDS_KEYS : REJECTED);
  return { applied, effects: lines.sort() };
}

/** The keys that are new, changed or missing, each with the verb for that. */
function differences(
  before: ReadonlyMap<string, unknown>,
  after: ReadonlyMap<string, unknown>,
  [added, modified, missing] = ['starts', 'restarts', 'stops'],
) {
  return [...new Set([...before.keys(), ...after.keys()])]
    .filter((key) => before.get(key) !== after.get(key))
    .map((key) => [key, (!before.has(key) && added) || (after.has(key) ? modified : missing)] as const);
}

const readNodes = async (world: World) => listAt((await world.api('cp1').request('/api/v1/nodes')).body, 'items');

async function readCluster(world: World, names: readonly string[]) {
  let nodes: readonly Json[] = [];
  await eventually('the API lists the Nodes', async () => {
    nodes = await readNodes(world).catch(() => []);
    return nodes.length > 0;
  });
  const members = listAt(JSON.parse(runEtcdctl(world, 'member', 'list', '-w', 'json')), 'members');
  const readMachine = (name: string) => ({
    files: readFiles(world.node(name).root),
    pods: readPods(world, name),
    systemctl: world.node(name).systemctl(),
    kubelet: /v[\d.]+/.exec(world.node(name).read('/usr/bin/kubelet') ?? '')?.[0],
  });
  return {
    nodes: nodes.map((node) => textAt(node, 'metadata', 'name')),
    members: new Map(members.map((each) => [textAt(each, 'name'), listAt(each, 'peerURLs').join()])),
    machines: new Map(names.map((name) => [name, readMachine(name)])),
  };
}

/**
 * A value for each running pod that changes when it restarts. The machines have no cgroups, so `apply` does not find the API server that
 * it stops before etcd: it only reinstalls the manifest.
 */
function readPods(world: World, node: string): ReadonlyMap<string, string> {
  const manifest = join(world.node(node).root, 'etc/kubernetes/manifests/kube-apiserver.yaml');
  const running = Object.entries(alive(world, node).pods).filter(([, pid]) => pid);
  return new Map(
    running.map(([pod, pid]) => [
      pod,
      `${pid} ${pod === 'kube-apiserver' ? lstatSync(manifest, { throwIfNoEntry: false })?.ino : ''}`,
    ]),
  );
}

/** Programs, their data, the revisions, and the units that roll them back. */
const NOT_RENDERED =
  /^\/(?:etc\/systemd\/system\/bootstrap-(?:confirm|recover)\.\w+|proc|sys|run|tmp|usr\/bin|var\/(?:log|lib\/(?:bootstrap[^/]*|etcd|kubelet[^/]*\/(?:pods|pki))))$/;

function readFiles(root: string, folder = ''): ReadonlyMap<string, string> {
  const paths = readdirSync(root + folder).map((name) => `${folder}/${name}`);
  return new Map(
    paths
      .filter((path) => !NOT_RENDERED.test(path))
      .flatMap((path): readonly (readonly [string, string])[] => {
        const stat = lstatSync(root + path);
        if (stat.isDirectory()) return [...readFiles(root, path)];
        if (!stat.isFile()) return [];
        const digest = createHash('sha256').update(readFileSync(root + path));
        return [[path, `${stat.mode} ${digest.digest('hex')}`] as const];
      }),
  );
}
