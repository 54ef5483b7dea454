import type { ChildProcess } from 'node:child_process';
import { copyFileSync } from 'node:fs';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import type { Readable } from 'node:stream';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { makeRegistryCertificates } from '../../support/registry.ts';
import { bootstrap } from '../support/bootstrap.ts';
import { edit, must, NODE_ADDRESSES, newHosts } from '../support/cluster.ts';
import { kubectl } from '../support/kube.ts';
import { CLUSTER, HOME, ROOT } from '../support/places.ts';
import { restarted, runningInstances } from '../support/processes.ts';
import { rig, startRig } from '../support/rig.ts';
import { until } from '../support/until.ts';

const DIR = join(HOME, 'issuer');

describe('personal access to a hardened cluster', () => {
  let server: ChildProcess | undefined;
  let issuer = { url: '', token: '' };
  const setAccess = (users: readonly string[], more = {}) =>
    edit({
      'spec.access': {
        oidc: [{ issuer: issuer.url, clientID: 'kubernetes', caFile: 'id-ca.crt', ...more }],
        admins: { users },
      },
    });
  /** Waits until all API servers give this answer to bob's request for Secrets. */
  async function expectAnswer(expected: RegExp): Promise<void> {
    for (const address of Object.values(NODE_ADDRESSES)) {
      const options = [`--kubeconfig=${CLUSTER}/team.conf`, `--token=${issuer.token}`, `-s=https://${address}:6443`];
      const answer = () => kubectl(...options, 'get', 'secrets').then(() => 'allowed', String);
      await until(`${address} answers ${expected}`, async () => expected.test(await answer()) || undefined, 120);
    }
  }

  beforeAll(async () => {
    await newHosts();
    edit({ 'spec.profiles': ['ha', 'hardened'] });
    must(await bootstrap('apply', '--yes'));
    makeRegistryCertificates(DIR, 'IP:10.99.0.1');
    copyFileSync(join(DIR, 'ca.crt'), join(CLUSTER, 'id-ca.crt'));
    const program = join(ROOT, 'test/e2e/programs/issuer.ts');
    server = startRig(['admin', process.execPath, program, DIR, 'bob']);
    for await (const line of createInterface(server.stdout as Readable)) {
      if (!line.startsWith('{')) continue;
      issuer = JSON.parse(line);
      break;
    }
  });
  afterAll(async () => {
    server?.kill();
    await rig('down');
  });

  test('an issuer that the nodes cannot reach is not installed', async () => {
    setAccess([], { issuer: 'https://10.99.0.1:1' });
    const { status, stderr } = await bootstrap('apply', '--yes');
    expect([status, stderr]).toEqual([76, expect.stringContaining('the issuer https://10.99.0.1:1 cannot be used')]);
  });

  test('an admin logs in at every API server', async () => {
    setAccess(['oidc:bob@example.com']);
    expect(must(await bootstrap('apply', '--yes')).stderr).not.toContain('cannot be used');
    must(await bootstrap('kubeconfig', '--oidc', '--out', 'team.conf'));
    await expectAnswer(/^allowed$/);
    must(await bootstrap('audit', '--live'));
  });

  test('a change of the issuer restarts nothing, and a name that is not listed has no rights', async () => {
    const before = await runningInstances();
    setAccess(['oidc:bob@example.com'], { prefix: 'staff:' });
    must(await bootstrap('apply', '--yes'));
    await expectAnswer(/Forbidden.*"staff:bob@example.com"/s);
    // only processes: the kubelets may still have been reporting the pods of the previous test
    expect(restarted(before, await runningInstances()).filter((name) => /^cp\d /.test(name))).toEqual([]);
  });
});
