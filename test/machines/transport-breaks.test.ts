import { writeFileSync } from 'node:fs';
import { describe, expect, test } from 'vitest';
import { needTool } from '../support/tools.ts';
import { processesWith, ran, runDirFor, sshdFor, told, transportTo, until } from '../support/transport-fixtures.ts';

describe.runIf(needTool('sshd'))('a broken connection', () => {
  test('is reported if it happens during a command', async () => {
    const sshd = await sshdFor();
    const transport = transportTo(sshd);
    const running = told(ran(transport, ['sleep', '4712.1']));
    await until(() => processesWith('sleep 4712.1').length > 1);
    sshd.cut();
    const { code, message, hint } = await running;
    expect(code).toBe('unreachable');
    expect(message).toMatch(/^cp1: the connection broke while sleep ran on .*; it may or may not have completed$/);
    expect(hint).toBe('run the same command again');
    expect(await ran(transport, ['echo', 'on'])).toEqual([0, 'on\n', '']);
  });

  test('is reopened for the next command, once for all', async () => {
    const sshd = await sshdFor();
    const transport = transportTo(sshd);
    await ran(transport, ['true']);
    sshd.cut();
    await new Promise((done) => setTimeout(done, 300));
    const all = await Promise.all(Array.from({ length: 12 }, () => ran(transport, ['echo', 'on'])));
    expect(all).toEqual(Array(12).fill([0, 'on\n', '']));
    expect(sshd.log().match(/Accepted publickey/g)).toHaveLength(2);
  });

  test('is reopened if its process was killed', async () => {
    const dir = runDirFor();
    const transport = transportTo(await sshdFor(), {}, dir);
    await ran(transport, ['true']);
    const [controlPlaneNode = ''] = processesWith(dir);
    process.kill(Number.parseInt(controlPlaneNode, 10), 'SIGKILL');
    expect(await ran(transport, ['echo', 'on'])).toEqual([0, 'on\n', '']);
    expect(processesWith(dir)[0]).not.toBe(controlPlaneNode);
  });

  test('is detected soon after the timeout of the command', async () => {
    const sshd = await sshdFor();
    const transport = transportTo(sshd);
    await ran(transport, ['true']);
    const began = performance.now();
    const running = told(ran(transport, ['sleep', '4712.2'], { seconds: 1 }));
    await until(() => processesWith('sleep 4712.2').length > 1);
    sshd.freeze();
    expect((await running).message).toContain('nothing was received for more than 1 s while sleep ran on');
    expect(performance.now() - began).toBeLessThan(14_000);
    sshd.cut();
    expect(await ran(transport, ['echo', 'on'])).toEqual([0, 'on\n', '']);
  });

  test('causes an error with the reason if it cannot be reopened', async () => {
    const sshd = await sshdFor();
    const transport = transportTo(sshd);
    await ran(transport, ['true']);
    writeFileSync(sshd.knownHosts, '');
    sshd.cut();
    await new Promise((done) => setTimeout(done, 300));
    expect((await told(ran(transport, ['true']))).message).toContain('is not in known_hosts yet');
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
    const monitoring = told(transport.monitor(15, new AbortController().signal));
    sshd.freeze();
    // a second login would succeed, so this ends only if no time is left for it
    expect(await monitoring).toMatchObject({ code: 'unreachable', message: 'cp1: no response for 15 s' });
    expect((await told(ran(transport, ['true']))).message).toBe('cp1: no response for 15 s');
  }, 60_000);

  test('reports the reason if it cannot be reopened in time', async () => {
    const sshd = await sshdFor();
    const transport = transportTo(sshd);
    await ran(transport, ['true']);
    writeFileSync(sshd.knownHosts, '');
    sshd.cut();
    const { message } = await told(transport.monitor(4, new AbortController().signal));
    expect(message).toMatch(/^cp1: no response for 4 s: .*is not in known_hosts yet/);
  });
});
