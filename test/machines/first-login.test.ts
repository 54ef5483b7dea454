import { execFileSync } from 'node:child_process';
import { appendFileSync, readFileSync, renameSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { describe, expect, onTestFinished, test } from 'vitest';
import { bootstrap, bootstrapHere, clusterDir, emptyDir } from '../support/cli.ts';
import { type Sshd, sshConfigIn, startSshd } from '../support/sshd.ts';
import { needTool } from '../support/tools.ts';
import { withoutProtections } from '../support/without-protections.ts';

// @module-tag slow: 20 s

async function started(...config: readonly string[]): Promise<Sshd> {
  const sshd = await startSshd({ root: emptyDir(), config });
  onTestFinished(() => sshd.stop());
  return sshd;
}

/** A cluster whose node is this sshd. */
function clusterAt(sshd: Sshd, more: object = {}): string {
  const dir = clusterDir('');
  const ssh = { host: sshd.host, port: sshd.port, configFile: sshConfigIn(dir, sshd), ...more };
  const spec = { nodes: [{ name: 'w1', role: 'worker', addresses: ['10.0.0.21'], ssh }] };
  writeFileSync(join(dir, 'cluster.yaml'), JSON.stringify(withoutProtections(spec)));
  return dir;
}

const PREFLIGHT = ['preflight', '--trust-cluster-file'];
const ACCEPT = '--accept-new-host-keys';
/** The exit statuses of `preflight` if it could connect. */
const CONNECTED = [0, 2];

describe.runIf(needTool('sshd'))('a machine that was just created', { timeout: 60_000 }, () => {
  test('gets its host key recorded only on request', async () => {
    const sshd = await started();
    const dir = clusterAt(sshd);
    writeFileSync(sshd.knownHosts, '');
    const strict = bootstrap(dir, ...PREFLIGHT, '--wait-for-ssh', '1h');
    expect([strict.status, readFileSync(sshd.knownHosts, 'utf8')]).toEqual([69, '']);
    expect(strict.stderr).toContain(ACCEPT);
    const accepting = bootstrap(dir, ...PREFLIGHT, ACCEPT);
    expect(accepting.stderr).toContain(`w1  added the host key of [127.0.0.1]:${sshd.port} (ED25519) to known_hosts`);
    expect(CONNECTED).toContain(accepting.status);
    expect(CONNECTED).toContain(bootstrap(dir, ...PREFLIGHT).status);
  });

  test('gets its host key recorded by `nodes add`, before it is in the cluster file', async () => {
    const sshd = await started();
    const dir = clusterAt(sshd);
    writeFileSync(sshd.knownHosts, '');
    const config = sshConfigIn(dir, sshd);
    appendFileSync(join(dir, config), `\nHost 10.0.0.22\n  HostName ${sshd.host}\n`);
    const ssh = { port: sshd.port, configFile: config };
    const add = ['nodes', 'add', 'w2=10.0.0.22', '--role', 'worker', '--dry-run', '--trust-cluster-file'];
    const { stderr } = bootstrap(dir, ...add, '--set', `spec.ssh=${JSON.stringify(ssh)}`, ACCEPT);
    expect(stderr).toContain(`w2  added the host key of [127.0.0.1]:${sshd.port} (ED25519) to known_hosts`);
  });

  test.each(['ed25519', 'ecdsa'])('is rejected immediately if it had a different %s key', async (type) => {
    const sshd = await started();
    const old = join(emptyDir(), 'old');
    execFileSync('ssh-keygen', ['-q', '-t', type, '-N', '', '-f', old]);
    const known = `[127.0.0.1]:${sshd.port} ${readFileSync(`${old}.pub`, 'utf8')}`;
    writeFileSync(sshd.knownHosts, known);
    const { status, stderr } = bootstrap(clusterAt(sshd), ...PREFLIGHT, ACCEPT, '--wait-for-ssh', '1h');
    expect([status, readFileSync(sshd.knownHosts, 'utf8')]).toEqual([69, known]);
    expect(stderr).toContain('its host key has CHANGED');
  });

  test('an untrusted cluster file cannot choose the file that ssh writes to', async () => {
    const sshd = await started();
    writeFileSync(sshd.knownHosts, '');
    const { status, stderr } = bootstrap(clusterAt(sshd), 'preflight', ACCEPT);
    expect([status, readFileSync(sshd.knownHosts, 'utf8')]).toEqual([64, '']);
    expect(stderr).toContain('UserKnownHostsFile');
  });

  test('is polled until it accepts the key, or reported after the timeout', async () => {
    const sshd = await started();
    const dir = clusterAt(sshd);
    const keys = join(dirname(sshd.knownHosts), 'authorized');
    renameSync(keys, `${keys}.later`);
    const late = bootstrap(dir, ...PREFLIGHT, '--wait-for-ssh', '1s');
    expect([late.status, late.stderr]).toEqual([69, expect.stringContaining('it rejects')]);
    const attempts = () => sshd.log().split('[preauth]').length;
    const before = attempts();
    const waiting = bootstrapHere(dir, ...PREFLIGHT, '--wait-for-ssh', '1m');
    await expect.poll(attempts, { timeout: 30_000 }).toBeGreaterThan(before);
    renameSync(`${keys}.later`, keys);
    expect(CONNECTED).toContain((await waiting).status);
  });

  test('is reported if its sshd, or that of its jump host, forwards no ports', async () => {
    const sshd = await started('DisableForwarding yes');
    const direct = bootstrap(clusterAt(sshd), ...PREFLIGHT, '-o', 'json');
    expect([direct.status, direct.stdout]).toEqual([2, expect.stringContaining('does not allow port forwarding')]);
    const dir = clusterAt(sshd, { jumpHost: `${sshd.user}@127.0.0.1:${sshd.port}`, identityFile: sshd.identityFile });
    const { status, stderr } = bootstrap(dir, ...PREFLIGHT);
    expect([status, stderr]).toEqual([
      69,
      expect.stringContaining('the jump host 127.0.0.1 does not allow TCP forwarding'),
    ]);
  });

  test('is reached through a jump host, whose key is checked too', async () => {
    const [sshd, jump] = [await started(), await started()];
    writeFileSync(join(dirname(jump.knownHosts), 'authorized'), readFileSync(`${sshd.identityFile}.pub`));
    const dir = clusterAt(sshd, { jumpHost: `${jump.user}@127.0.0.1:${jump.port}`, identityFile: sshd.identityFile });
    const unknown = bootstrap(dir, ...PREFLIGHT);
    expect(unknown.status).toBe(69);
    expect(unknown.stderr).toContain(`is not in known_hosts yet, as [127.0.0.1]:${jump.port}`);
    expect(CONNECTED).toContain(bootstrap(dir, ...PREFLIGHT, ACCEPT).status);
    expect(jump.log()).toContain('Accepted publickey');
  });
});
