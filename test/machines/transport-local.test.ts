import { join } from 'node:path';
import { afterEach, describe, expect, test, vi } from 'vitest';
import { openTransport } from '../../src/machines/open-transport.ts';
import type { Transport } from '../../src/machines/transport.ts';
import { runGateProgram } from '../../src/rollout/disrupt-node.ts';
import { emptyDir } from '../support/cli.ts';
import { clusterOf, file } from '../support/spec.ts';
import { errorFrom, processesWith, programs, ran, until } from '../support/transport-fixtures.ts';

afterEach(() => vi.unstubAllEnvs());

function thisMachine(root: string | undefined = emptyDir()): Transport {
  vi.stubEnv('BOOTSTRAP_NODE_ROOT', root);
  const [node] = clusterOf(file('nodes: [{name: cp1, addresses: [10.0.0.11], transport: local}]')).controlPlaneNodes;
  if (!node) throw new Error('no node');
  return openTransport(node, '/nowhere');
}

describe('the local machine as a node', () => {
  test('ends commands that still run when it is closed', async () => {
    const transport = thisMachine();
    await ran(transport, ['true']);
    const failed = expect(transport.run(['sleep', '600'], { seconds: 900 })).rejects.toThrow('the run has ended');
    await new Promise((resolve) => setTimeout(resolve, 200));
    await transport.close();
    await failed;
  });

  test('runs commands like ssh does', async () => {
    const transport = thisMachine();
    expect(transport.target).toBe('this machine');
    expect(
      await ran(transport, ['sh', '-c', 'cat; echo "$1" >&2; exit 7', 'sh', "it's"], { input: Buffer.from('in') }),
    ).toEqual([7, 'in', "it's"]);
    expect(await ran(transport, ['cat'])).toEqual([0, '', '']);
    expect(await transport.forward('127.0.0.1', 6443)).toEqual({ host: '127.0.0.1', port: 6443 });
    await transport.close();
  });

  test("does not pass the age identity to programs, except to the user's own, which may run kubectl", async () => {
    vi.stubEnv('BOOTSTRAP_AGE_IDENTITY', 'AGE-SECRET-KEY-1');
    expect((await ran(thisMachine(), ['env']))[1]).not.toContain('AGE-SECRET-KEY-1');
    const gate = join(programs({ gate: 'test "$BOOTSTRAP_AGE_IDENTITY" = AGE-SECRET-KEY-1' }, []), 'gate');
    await runGateProgram({ gate, signal: new AbortController().signal }, 'cp1');
  });

  test('terminates commands after their timeout or an interruption', async () => {
    const transport = thisMachine();
    expect((await ran(transport, ['sleep', '4713.1'], { seconds: 1 }))[0]).toBe(124);
    const controller = new AbortController();
    const running = ran(transport, ['sleep', '4713.2'], { signal: controller.signal });
    await until(() => processesWith('sleep 4713.2').length > 1);
    controller.abort(new Error('enough'));
    await expect(running).rejects.toThrow('enough');
    await until(() => processesWith('4713.').length === 0);
    expect(processesWith('4713.')).toEqual([]);
  });

  test('reports if commands cannot run as root', async () => {
    const id = '[ "$*" = -u ] && echo 1000 || echo ann';
    vi.stubEnv('PATH', programs({ id, sudo: 'echo "sudo: a password is required" >&2; exit 1' }, ['sh', 'timeout']));
    const { code, message, hint } = await errorFrom(ran(thisMachine(''), ['true']));
    expect(code).toBe('unreachable');
    expect(message).toBe('cp1: ann at this machine is not root, and sudo fails: sudo: a password is required');
    expect(hint).toContain('run bootstrap as root');
  });
});
