import { spawnSync } from 'node:child_process';
import { cpSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { describe, expect, test } from 'vitest';
import { emptyDir } from '../../support/cli.ts';
import { seededRandom } from '../../support/random.ts';
import { apply, done, HAS_TOOLS, starts, startsSince } from '../../support/rollout-faults.ts';
import { filesWith, issuerKeyId, now, rotate, subjectKeyId } from '../../support/rotation.ts';
import { running } from '../../support/running.ts';
import { sharedWorld } from '../../world/commands.ts';
import { eventually } from '../../world/world.ts';

const random = seededRandom();

// @module-tag slow: 85 s
const TIMEOUT_MS = 600_000;
const COMMAND = ['rotate-ca', 'etcd'];
const PHASES = [
  ['trust', /installed/],
  ['issue', /revision \d+ copied to the node/],
  ['distrust', /✓ revision/],
] as const;

describe.runIf(HAS_TOOLS)('rotating the CA of a running etcd', { timeout: TIMEOUT_MS }, () => {
  const shared = sharedWorld(3);

  test('works under load, even if the command is interrupted: no write fails, and the old CA is removed everywhere', async () => {
    const world = shared();
    await done(apply(world));
    await done(running(world.dir, 'user-data', '--node', 'cp1', '--secrets', 'none'));
    const kept = emptyDir();
    cpSync(join(world.dir, 'pki'), kept, { recursive: true });
    const old = readFileSync(join(kept, 'etcd/ca.crt'), 'utf8');
    const before = starts(world);
    const writer = world.writer();
    await eventually('it writes', () => writer.read().done > 5);

    const [phase, moment] = PHASES[Math.floor(random() * PHASES.length)] ?? PHASES[0];
    const run = rotate(world, COMMAND);
    await run.says(new RegExp(`^${phase}: [\\s\\S]*${moment.source}`, 'm'));
    await delay(random() * 300);
    await run.kill();
    expect(now(world)?.phase, run.said()).toBe(phase);
    expect(await done(running(world.dir, 'certs', 'rotate-ca', '--status'))).toContain(`▸ ${phase}`);
    const output = await done(rotate(world, COMMAND));
    expect(output).toContain('The CA etcd is replaced. The old one is no longer trusted.');
    expect(output.match(/user-data is now outdated.*user-data\/cp1\.yaml/g)).toHaveLength(1);
    expect(output).toContain('all servers reject client certificates of the old CA');
    // from before the first change, whatever was killed
    const [file = ''] = readdirSync(join(world.dir, 'snapshots/automatic')).filter((name) => name.endsWith('.json'));
    const { proven, generation } = JSON.parse(readFileSync(join(world.dir, 'snapshots/automatic', file), 'utf8'));
    expect([proven, generation]).toEqual([true, readFileSync(join(kept, 'generations'), 'utf8').slice(0, 32)]);
    expect(now(world)).toBeUndefined();

    const { done: written, failed, lost, errors } = writer.stop();
    expect({ failed, lost }, errors.join('\n')).toEqual({ failed: 0, lost: 0 });
    expect(written).toBeGreaterThan(50);
    // each member twice: to trust both, to trust the new one alone; the controllers not at all
    const restarted = startsSince(world, before);
    for (const name of world.names) {
      expect(restarted[`${name} etcd`]).toBe(2);
      expect(restarted[`${name} kube-apiserver`]).toBe(2);
      expect(restarted[`${name} kube-controller-manager`]).toBeUndefined();
    }

    const fresh = readFileSync(join(world.dir, 'pki/etcd/ca.crt'), 'utf8');
    expect(fresh).not.toBe(old);
    const client = (dir: string) => ({
      cert: join(dir, 'nodes/cp1/etcd/healthcheck-client.crt'),
      key: join(dir, 'nodes/cp1/etcd/healthcheck-client.key'),
    });
    for (const name of world.names) {
      const { etcdClient, etcdPeer } = world.ports(name);
      for (const port of [etcdClient, etcdPeer]) {
        expect(issuerKeyId(port, client(join(world.dir, 'pki')))).toBe(subjectKeyId(fresh));
      }
      const { cert, key } = client(kept);
      const asked = spawnSync(
        'etcdctl',
        ['endpoint', 'health', '--endpoints', `https://127.0.0.1:${etcdClient}`, '--command-timeout', '2s'].concat(
          '--cacert',
          join(world.dir, 'pki/etcd/ca.crt'),
          '--cert',
          cert,
          '--key',
          key,
        ),
        { encoding: 'utf8', env: { ...process.env, ETCDCTL_API: '3' } },
      );
      expect(asked.status, asked.stderr).not.toBe(0);
      expect(filesWith(join(world.node(name).root, 'etc'), old)).toEqual([]);
    }
    expect(filesWith(world.dir, old)).toEqual([]);
  });
});
