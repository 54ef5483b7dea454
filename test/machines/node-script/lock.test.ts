import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readdirSync, readFileSync, symlinkSync } from 'node:fs';
import { setTimeout as delay } from 'node:timers/promises';
import { afterEach, beforeEach, describe, expect, test } from 'vitest';
import { type Holder, thisHolder } from '../../../src/machines/lock-holder.ts';
import { LEASE_SECONDS } from '../../../src/machines/open-agent.ts';
import { type Box, facts, makeBox, put, sample, thrown } from '../../support/node-box.ts';

// @module-tag slow: 10 s

const ANN = 'bootstrap apply by ann@desk (process 1)';
const BOB = 'bootstrap apply by bob@elsewhere (process 2)';

const elsewhere = (token: string, dead: readonly string[] = []): Holder => ({
  token,
  isDead: (other) => dead.includes(other),
});

describe('the lock of a node', () => {
  let box: Box;
  beforeEach(() => {
    box = makeBox();
  });
  afterEach(() => box.remove());

  const verb = (...words: readonly string[]) => box.own(words);

  test('excludes others and reports its owner and time', async () => {
    const ann = box.agent({}, elsewhere('a'));
    const bob = box.agent({}, elsewhere('b'));
    await ann.lock(ANN);
    const error = await thrown(bob.lock(BOB));
    expect(error.code).toBe('locked');
    expect(error.message).toMatch(
      /^cp1: another command is changing this node: bootstrap apply by ann@desk \(process 1\), since 20\d\d-/,
    );
    expect(error.hint).toMatch(/expires in 1[78]\d s/);
    expect((await facts(bob)).lock).toMatchObject({ token: 'a', who: ANN });
    const attempts = [
      () => bob.keepLock(),
      () => put(bob, sample('one')),
      () => bob.commit(1),
      () => bob.rollBack('x'),
    ];
    for (const attempt of attempts) expect((await thrown(attempt())).code).toBe('locked');
    await bob.unlock(); // belongs to Ann
    await ann.keepLock();
    await ann.lock(ANN); // she already has it
    await ann.unlock();
    await bob.lock(BOB);
    expect((await thrown(ann.keepLock())).message).toContain('bob@elsewhere');
  });

  test('is not held by a run that never acquired it, or on a node without any lock', async () => {
    const ann = box.agent({}, elsewhere('a'));
    const error = await thrown(ann.keepLock());
    expect(error.code).toBe('locked');
    expect(error.message).toBe('cp1: the lock of this node was lost');
    expect(readdirSync(box.root)).toEqual([]);
    await ann.unlock();
  });

  test('expires if it is not renewed in time, regardless of clock changes', async () => {
    expect((await verb('lock', 'a', '4', ANN)).status).toBe(0);
    expect((await verb('lock', 'b', '4', BOB)).status).toBe(75);
    await delay(2500);
    expect((await verb('keep', 'a')).status).toBe(0);
    await delay(2500);
    expect((await verb('lock', 'b', '4', BOB)).status).toBe(75);
    await delay(2500);
    expect((await verb('lock', 'b', '60', BOB)).status).toBe(0);
    expect((await verb('keep', 'a')).status).toBe(75);
  });

  test('is invalid after a reboot', async () => {
    box.write('/var/lib/bootstrap/lock', `a\t2026-01-01T00:00:00Z\tother-boot\t99999999999\t180\t${ANN}\n`, 0o600);
    expect((await facts(box.agent())).lock?.secondsLeft).toBe(0);
    await box.agent({}, elsewhere('b')).lock(BOB);
  });

  test('is taken over immediately if its owner is known to have exited, and only then', async () => {
    await box.agent({}, elsewhere('a')).lock(ANN);
    await box.agent({}, elsewhere('b', ['a'])).lock(BOB);
    const error = await thrown(box.agent({}, elsewhere('c', ['a'])).lock('carol'));
    expect(error.message).toContain('bob@elsewhere');
  });

  test('is taken over when the last command of its owner on the node has ended', async () => {
    await box.agent({}, elsewhere('a')).lock(ANN);
    const command = spawn('sleep', ['1']);
    const ended = once(command, 'exit');
    const started = readFileSync(`/proc/${command.pid}/stat`, 'utf8').split(') ')[1]?.split(' ')[19];
    const boot = readFileSync('/proc/sys/kernel/random/boot_id', 'utf8').split('-')[0];
    symlinkSync(`${boot}:${command.pid}:${started}:activate`, box.state('busy'));
    await box.agent({}, elsewhere('b', ['a'])).lock(BOB);
    expect(command.exitCode).toBe(0);
    await ended;
  });

  test('is acquired by exactly one of many concurrent runs', async () => {
    const many = (names: readonly string[]) =>
      Promise.allSettled(names.map((name) => box.agent({}, elsewhere(name, ['dead'])).lock(`by ${name}`)));
    const won = (results: readonly PromiseSettledResult<void>[]) =>
      results.filter(({ status }) => status === 'fulfilled').length;
    expect(won(await many(['a', 'b', 'c', 'd', 'e', 'f']))).toBe(1);
    // even if a process was killed while acquiring it, or if the owner of the lock has exited
    const { lock } = await facts(box.agent());
    await box.agent({}, elsewhere(lock?.token ?? '')).unlock();
    await box.agent({}, elsewhere('dead')).lock('by a dead one');
    symlinkSync('00000000:4194399:1:lock', box.state('lease'));
    expect(won(await many(['g', 'h', 'i', 'j', 'k', 'l']))).toBe(1);
    expect(readdirSync(box.state('')).sort()).toEqual(['lock', 'revisions']);
  });

  test('can be renewed during a long step of the same command', async () => {
    const agent = box.agent();
    await agent.lock(ANN);
    const staged = put(agent, sample('one'));
    for (let i = 0; i < 5; i++) await agent.keepLock();
    expect(await staged).toBe(1);
    expect((await facts(agent)).lock).toMatchObject({ who: ANN });
  });
});

describe('the owner of a lock', () => {
  test('is alive as long as its process exists', () => {
    const holder = thisHolder();
    expect(holder.isDead(holder.token)).toBe(false);
    expect(holder.token).not.toMatch(/[\s/:]/);
    expect(thisHolder().token).not.toBe(holder.token);
    const [host, boot, namespace, pid, started, random] = holder.token.split('~');
    const token = (...words: readonly (string | undefined)[]) => words.join('~');
    expect(holder.isDead(token(host, boot, namespace, pid, `${started}1`, random))).toBe(true);
    expect(holder.isDead(token(host, boot, namespace, '4194399', started, random))).toBe(true);
    // processes that are not visible from here
    expect(holder.isDead(token(`${host}x`, boot, namespace, '4194399', started, random))).toBe(false);
    expect(holder.isDead(token(host, `${boot}x`, namespace, '4194399', started, random))).toBe(false);
    expect(holder.isDead(token(host, boot, `${namespace}x`, '4194399', started, random))).toBe(false);
    expect(holder.isDead('anything')).toBe(false);
    expect(LEASE_SECONDS).toBeGreaterThan(60);
  });
});
