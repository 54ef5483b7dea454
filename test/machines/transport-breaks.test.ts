import { randomInt } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import { describe, expect, test } from 'vitest';
import { needTool } from '../support/tools.ts';
import {
  errorFrom,
  processesWith,
  ran,
  runDirFor,
  sshdFor,
  transportTo,
  until,
} from '../support/transport-fixtures.ts';

// @module-tag slow: 45 s

/** A duration that identifies a process, also while other runs of these tests share the machine. */
const uniqueSeconds = () => `60.${randomInt(1e9, 2e9)}`;

/** The process of the shared connection. The one that has logged in is now only its client, and runs the first shell. */
const masterIn = (dir: string) => processesWith(dir).find((line) => line.includes('[mux]'));

describe.runIf(needTool('sshd'))('a broken connection', () => {
  test('is reported if it happens during a command', async () => {
    const sshd = await sshdFor();
    const transport = transportTo(sshd);
    const seconds = uniqueSeconds();
    const running = errorFrom(ran(transport, ['sleep', seconds]));
    await until(() => processesWith(`sleep ${seconds}`).length > 1);
    sshd.cut();
    const { code, message, hint } = await running;
    expect(code).toBe('unreachable');
    expect(message).toMatch(/^cp1: the connection broke while sleep ran on .*; it may or may not have completed$/);
    expect(hint).toBe('run the same command again');
    expect(await ran(transport, ['echo', 'on'])).toEqual([0, 'on\n', '']);
  });

  test('is reopened for the next command, once for all', async () => {
    const sshd = await sshdFor();
    const dir = runDirFor();
    const transport = transportTo(sshd, {}, dir);
    await ran(transport, ['true']);
    sshd.cut();
    await until(() => !masterIn(dir));
    const all = await Promise.all(Array.from({ length: 12 }, () => ran(transport, ['echo', 'on'])));
    expect(all).toEqual(Array(12).fill([0, 'on\n', '']));
    expect(sshd.log().match(/Accepted publickey/g)).toHaveLength(2);
  });

  test('is reopened if its process was killed', async () => {
    const [sshd, dir] = [await sshdFor(), runDirFor()];
    const transport = transportTo(sshd, {}, dir);
    await ran(transport, ['true']);
    await until(() => masterIn(dir) !== undefined);
    const master = masterIn(dir) ?? '';
    process.kill(Number.parseInt(master, 10), 'SIGKILL');
    expect(await ran(transport, ['echo', 'on'])).toEqual([0, 'on\n', '']);
    expect(sshd.log().match(/Accepted publickey/g)).toHaveLength(2);
  });

  test('is detected soon after the timeout of the command', async () => {
    const sshd = await sshdFor();
    const transport = transportTo(sshd);
    await ran(transport, ['true']);
    const seconds = uniqueSeconds();
    // it ignores its timeout, so that a busy machine has five more seconds to freeze the connection
    const running = errorFrom(ran(transport, ['sh', '-c', 'trap "" TERM; exec sleep "$0"', seconds], { seconds: 1 }));
    await until(() => processesWith(`sleep ${seconds}`).length > 0);
    sshd.freeze();
    // after the later timeout of ssh, the message would be that the connection broke
    expect((await running).message).toContain('nothing was received for more than 1 s while sh ran on');
    sshd.cut();
    expect(await ran(transport, ['echo', 'on'])).toEqual([0, 'on\n', '']);
  });

  test('causes an error with the reason if it cannot be reopened', async () => {
    const sshd = await sshdFor();
    const dir = runDirFor();
    const transport = transportTo(sshd, {}, dir);
    await ran(transport, ['true']);
    writeFileSync(sshd.knownHosts, '');
    sshd.cut();
    await until(() => !masterIn(dir));
    expect((await errorFrom(ran(transport, ['true']))).message).toContain('is not in known_hosts yet');
  });
});

describe.runIf(needTool('sshd'))('a monitored connection', () => {
  test('is reopened if it breaks', async () => {
    const sshd = await sshdFor();
    const transport = transportTo(sshd);
    await ran(transport, ['true']);
    const ended = new AbortController();
    const monitoring = transport.monitor(20, ended.signal);
    sshd.cut();
    await until(() => sshd.log().match(/Accepted publickey/g)?.length === 2);
    ended.abort();
    await monitoring;
    expect(sshd.log().match(/Accepted publickey/g)).toHaveLength(2);
    expect(await ran(transport, ['echo', 'on'])).toEqual([0, 'on\n', '']);
  });

  test('is closed if the node does not respond, counting the time until ssh detects that', async () => {
    const sshd = await sshdFor();
    const transport = transportTo(sshd);
    await ran(transport, ['true']);
    const monitoring = errorFrom(transport.monitor(15, new AbortController().signal));
    sshd.freeze();
    // a second login would succeed, so this ends only if no time is left for it
    expect(await monitoring).toMatchObject({ code: 'unreachable', message: 'cp1: no response for 15 s' });
    expect((await errorFrom(ran(transport, ['true']))).message).toBe('cp1: no response for 15 s');
  }, 60_000);

  test('reports the reason if it cannot be reopened in time', async () => {
    const sshd = await sshdFor();
    const transport = transportTo(sshd);
    await ran(transport, ['true']);
    writeFileSync(sshd.knownHosts, '');
    sshd.cut();
    const { message } = await errorFrom(transport.monitor(4, new AbortController().signal));
    expect(message).toMatch(/^cp1: no response for 4 s: .*is not in known_hosts yet/);
  });
});
