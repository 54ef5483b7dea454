import { renameSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { HAS_TOOLS, TIMEOUT_MS } from '../../support/rollout-faults.ts';
import { parsed, run, sharedWorld } from '../../world/commands.ts';

// @module-tag slow: 30 s

const NODES = ['cp1', 'w1', 'w2'];
/** The options of the scheduled renewal, which finds no certificate that is due. */
const SCHEDULED = ['--expires-within', '30d'];

describe.runIf(HAS_TOOLS)('`certs renew --apply`', { timeout: TIMEOUT_MS }, () => {
  const given = sharedWorld(1);
  const onWorker = (path: string) => join(given().node('w1').root, path);
  const certificateOf = (node: string) => given().node(node).read('/etc/kubernetes/pki/kubelet/client.crt');
  const renew = (status: number, ...options: readonly string[]) => {
    const before = NODES.map(certificateOf);
    const ran = run(given().dir, ['certs', 'renew', '--apply', '--yes', '-o', 'json', ...options], { status });
    return { data: parsed(ran), renewed: NODES.filter((node, i) => certificateOf(node) !== before[i]) };
  };
  const failure = (text: string) => ({ failed: [{ node: 'w1', error: expect.stringContaining(text) }] });

  test('skips a worker that fails a check before its update, also in the scheduled run', async () => {
    await Promise.all(['w1', 'w2'].map((name) => given().host(name)));
    given().clusterFile({});
    run(given().dir, ['apply', '--yes'], { status: 0 });
    const config = onWorker('/var/lib/kubelet/config.yaml');
    renameSync(config, `${config}.away`);
    expect(renew(76)).toMatchObject({ renewed: ['cp1', 'w2'], data: failure('config.yaml') });
    expect(renew(76, ...SCHEDULED)).toMatchObject({ renewed: [], data: failure('config.yaml') });
    renameSync(`${config}.away`, config);
  });

  test('skips a worker that cannot be read', () => {
    const path = '/var/lib/bootstrap/current';
    const current = given().node('w1').read(path) ?? '';
    writeFileSync(onWorker(path), '');
    expect(renew(1)).toMatchObject({ renewed: ['cp1', 'w2'], data: failure('cannot be read') });
    writeFileSync(onWorker(path), current);
  });

  test('continues after the first worker has failed during its update', () => {
    const systemctl = onWorker('/usr/bin/systemctl');
    const script = 'case $* in restart*) echo out of order; exit 1 ;; esac; exec systemctl "$@"';
    writeFileSync(systemctl, `#!/bin/sh\n${script}\n`, { mode: 0o755 });
    expect(renew(1)).toMatchObject({ renewed: ['cp1', 'w2'], data: failure('out of order') });
    rmSync(systemctl);
  });

  test('updates the repaired worker in the next scheduled run', () => {
    expect(renew(0, ...SCHEDULED)).toMatchObject({ renewed: ['w1'], data: { failed: [] } });
    run(given().dir, ['plan'], { status: 0 });
  });
});
