import { execFileSync } from 'node:child_process';
import { cpSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { HAS_TOOLS, TIMEOUT_MS } from '../../support/rollout-faults.ts';
import { parsed, run, sharedWorld } from '../../world/commands.ts';
import {
  awaitWritten,
  catchesUpFrom,
  changeText,
  damage,
  dataOf,
  mark,
  marksOn,
  raiseCorrupt,
  takeScheduledSnapshot,
} from '../../world/damage.ts';
import { listAt, textAt } from '../../world/json.ts';
import { eventually, type World } from '../../world/world.ts';

// @module-tag slow: 425 s

const BACKUP = { etcd: { backup: {} } };

/** The damaged members according to `status`, with the advice. */
const damagedIn = ({ dir }: World) =>
  listAt(parsed(run(dir, ['status', '-o', 'json'])), 'problems')
    .filter((each) => textAt(each, 'code') === 'etcd-damaged')
    .map((each) => ['node', 'what', 'hint'].map((key) => textAt(each, key)).join(': '));

const movedAside = (world: World, name: string) =>
  readdirSync(dataOf(world.node(name))).filter((each) => each.startsWith('member.')).length;

const expectHealthy = ({ dir }: World) =>
  eventually('`status` finds no problems', () => run(dir, ['status']).stdout.includes('No problems found'));

describe.runIf(HAS_TOOLS)('three members', { timeout: TIMEOUT_MS }, () => {
  const given = sharedWorld(3);
  const bootstrap = (status: number, ...args: readonly string[]) => run(given().dir, args, { status });
  const nodes = (...names: readonly string[]) => names.map((name) => given().node(name));

  test('`nodes replace` rebuilds a member with a damaged database, while clients write', async () => {
    given().clusterFile(BACKUP);
    bootstrap(0, 'apply', '--yes');
    await mark(given(), 'a');
    const writer = given().writer();
    await damage(nodes('cp2'));
    expect(damagedIn(given())).toEqual([expect.stringMatching(/^cp2: its database is damaged.*nodes replace cp2/)]);
    bootstrap(2, 'nodes', 'replace', 'cp2', '--dry-run');
    expect(movedAside(given(), 'cp2')).toBe(0);
    const stopped = () =>
      given()
        .node('cp2')
        .kubeletLog()
        .match(/Stopped kubelet/g)?.length;
    const before = stopped();
    expect(bootstrap(0, 'nodes', 'replace', 'cp2', '--yes').stdout).toContain('/var/lib/etcd/member.damaged-');
    expect([await marksOn(given(), 'cp2'), movedAside(given(), 'cp2'), stopped()]).toEqual([['a'], 1, before]);
    expect(await writer.stop()).toMatchObject({ lost: 0 });
    await expectHealthy(given());
  });

  test('`recover` rebuilds a member with a damaged log', async () => {
    await damage(nodes('cp3'), 'log');
    expect(damagedIn(given())).toEqual([expect.stringContaining('cp3: its write-ahead log is damaged')]);
    bootstrap(0, 'recover', '--yes');
    expect([await marksOn(given(), 'cp3'), movedAside(given(), 'cp3')]).toEqual([['a'], 1]);
  });

  test('a member that returns from an older snapshot of its machine is rebuilt', async () => {
    const node = given().node('cp2');
    const [data, { pid = 0 } = {}] = [dataOf(node), node.pods()['etcd']];
    execFileSync('kill', ['-STOP', String(pid)]);
    cpSync(data, `${data}.old`, { recursive: true });
    execFileSync('kill', ['-CONT', String(pid)]);
    await mark(given(), 'b');
    await marksOn(given(), node.name);
    // after an election, the new leader does not know what it had acknowledged, and sends it the missing entries
    const fails = async () => !(await catchesUpFrom(given(), node, `${data}.old`));
    await eventually('it returns without an election', fails, 120);
    // after each restart, it responds until the first heartbeat of the leader
    await eventually('it is reported', () => /it has returned with older data/.test(damagedIn(given()).join()));
    await eventually('it is rebuilt', () => run(given().dir, ['nodes', 'replace', node.name, '--yes']).status === 0);
    expect(await marksOn(given(), node.name)).toEqual(['a', 'b']);
  });

  test('the alarm CORRUPT for a member that is right leads to the one that is wrong, and writes work again', async () => {
    await awaitWritten(nodes(...given().names), '"name":"mark-b"');
    changeText(given().node('cp3'), '"name":"mark-b"', '"name":"mark-x"');
    await raiseCorrupt(given(), 'cp1');
    expect(damagedIn(given())).toEqual([expect.stringMatching(/^cp3: its data differs.*cp1 and cp2 agree/)]);
    bootstrap(0, 'nodes', 'replace', 'cp3', '--yes');
    await mark(given(), 'c');
    expect(await marksOn(given(), 'cp3')).toEqual(['a', 'b', 'c']);
  });

  test('a member that hangs is restarted, and keeps its data', async () => {
    const [{ pid = 0 } = {}, before] = [given().node('cp2').pods()['etcd'], movedAside(given(), 'cp2')];
    execFileSync('kill', ['-STOP', String(pid)]);
    bootstrap(0, 'nodes', 'replace', 'cp2', '--yes');
    expect([await marksOn(given(), 'cp2'), movedAside(given(), 'cp2')]).toEqual([['a', 'b', 'c'], before]);
    await expectHealthy(given());
  });

  test('`recover` prefers the one undamaged member to an older snapshot, also after its restart', async () => {
    takeScheduledSnapshot(given().node('cp1'));
    await mark(given(), 'd');
    await awaitWritten(nodes('cp3'), 'mark-d');
    await damage(nodes('cp1', 'cp2'));
    await given().node('cp3').kill();
    await given().node('cp3').start();
    await eventually('it is reachable', () => given().node('cp3').pods()['etcd']?.running === true);
    expect(bootstrap(76, 'nodes', 'replace', 'cp1', '--yes').stderr).toContain('`bootstrap recover`');
    bootstrap(0, 'recover', '--yes');
    for (const name of given().names) expect(await marksOn(given(), name)).toEqual(['a', 'b', 'c', 'd']);
  });

  test('`recover` restores the newest snapshot on any node if all members are damaged', async () => {
    await mark(given(), 'e');
    takeScheduledSnapshot(given().node('cp3'));
    await mark(given(), 'f');
    const before = given().names.map((name) => movedAside(given(), name) + 1);
    await damage(nodes(...given().names));
    expect(damagedIn(given())).toEqual(Array(3).fill(expect.stringContaining('`bootstrap recover`')));
    expect(bootstrap(0, 'recover', '--yes').stdout).toMatch(/restored snapshots\/cp3-/);
    expect(await marksOn(given())).toEqual(['a', 'b', 'c', 'd', 'e']);
    expect(given().names.map((name) => movedAside(given(), name))).toEqual(before);
    await expectHealthy(given());
  });
});

describe.runIf(HAS_TOOLS)('a single node', { timeout: TIMEOUT_MS }, () => {
  const given = sharedWorld(1);
  const bootstrap = (status: number, ...args: readonly string[]) => run(given().dir, args, { status });

  test('`recover --from` fails while etcd has its data, and names the command that restores', async () => {
    bootstrap(0, 'apply', '--yes');
    await mark(given(), 'a');
    bootstrap(0, 'etcd', 'snapshot', '--out', 'one.db');
    await mark(given(), 'b');
    const [, advice = ''] =
      /`bootstrap (etcd restore .*)`/.exec(bootstrap(76, 'recover', '--from', 'one.db', '--yes').stderr) ?? [];
    expect(await marksOn(given())).toEqual(['a', 'b']);
    bootstrap(0, ...advice.split(' '), '--yes');
    expect(await marksOn(given())).toEqual(['a']);
  });

  test('without a snapshot, its damaged data stays where it is; with one, it is recovered', async () => {
    rmSync(join(given().dir, 'snapshots'), { recursive: true, force: true });
    await damage([given().node('cp1')]);
    const before = movedAside(given(), 'cp1');
    expect(bootstrap(76, 'recover', '--yes').stderr).toContain('no usable snapshot was found');
    expect(movedAside(given(), 'cp1')).toBe(before);
    expect(bootstrap(0, 'recover', '--from', 'one.db', '--dry-run').stdout).toContain('can be restored');
    bootstrap(0, 'recover', '--from', 'one.db', '--yes');
    expect([await marksOn(given()), movedAside(given(), 'cp1')]).toEqual([['a'], before + 1]);
  });

  test('with a damaged log, its database is used; a snapshot that may be newer, but cannot be read, stops that', async () => {
    await mark(given(), 'kept');
    await awaitWritten([given().node('cp1')], 'mark-kept');
    await damage([given().node('cp1')], 'log');
    writeFileSync(join(given().dir, 'snapshots/other.db.age'), 'age-encryption.org/v1\n');
    const { stderr } = bootstrap(76, 'recover', '--yes');
    const [, advice = ''] = /choose the data yourself:\s+`bootstrap (.*?)`/s.exec(stderr) ?? [];
    expect(stderr).toContain('other.db.age: cannot be read');
    expect(bootstrap(0, ...advice.split(/\s+/), '--yes').stderr).toMatch(/returns to its state at .* UTC, .* ago/);
    expect(await marksOn(given())).toEqual(['a', 'kept']);
    rmSync(join(given().dir, 'snapshots/other.db.age'));
  });

  test('`reset --all` takes a snapshot first; a new cluster then needs no option, and `recover` gets the data back', async () => {
    await mark(given(), 'c');
    bootstrap(0, 'reset', '--all', '--yes', '--confirm', 'kubernetes');
    expect(bootstrap(2, 'plan').stderr).not.toContain('--accept-losses');
    bootstrap(0, 'recover', '--yes');
    expect(await marksOn(given())).toEqual(['a', 'c', 'kept']);
  });
});
