// @module-tag slow: 30 s
import { execFile } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { bootstrapWith, emptyDir, HA_OPTIONS } from '../support/cli.ts';
import { startIssuer } from '../support/issuer.ts';
import { realApi } from '../support/real-api.ts';
import { makeRegistryCertificates } from '../support/registry.ts';
import { needTool } from '../support/tools.ts';
import { eventually } from '../world/world.ts';

describe.runIf((['etcd', 'kube-apiserver', 'kubectl', 'openssl'] as const).every(needTool))(
  'personal access',
  { timeout: 180_000 },
  () => {
    const dir = mkdtempSync(join(tmpdir(), 'bootstrap-oidc-'));
    let issuers: Awaited<ReturnType<typeof startIssuer>>[] = [];
    beforeAll(async () => {
      makeRegistryCertificates(dir, 'IP:127.0.0.1');
      issuers = [await startIssuer(dir), await startIssuer(dir), await startIssuer(dir)];
    });
    afterAll(() => {
      for (const each of issuers) each.stop();
      rmSync(dir, { recursive: true });
    });
    const access = (chosen: readonly number[], users: readonly string[]) => ({
      access: {
        oidc: chosen.map((i) => ({
          ...{ issuer: issuers[i]?.url, clientID: 'kubernetes', caFile: 'id-ca.crt', groupsClaim: 'groups' },
          ...(i && { prefix: `partner${i}:` }),
        })),
        admins: { users, groups: ['oidc:platform'] },
      },
    });
    const api = realApi({
      spec: ({ write }) => {
        write('id-ca.crt', readFileSync(join(dir, 'ca.crt')));
        write(
          'audit.yaml',
          'apiVersion: audit.k8s.io/v1\nkind: Policy\nrules: [{level: Metadata, resources: [{resources: [secrets]}]}]',
        );
        // the third one is down from the start
        issuers[2]?.stop();
        return access([0, 2], ['ann']);
      },
      flags: {
        'authentication-config': 'nodes/cp1/etc/kubernetes/policy/authentication.yaml',
        'audit-policy-file': 'audit.yaml',
        'audit-log-path': 'audit.log',
      },
    });
    /** Not synchronously: the issuers in this process must respond meanwhile. */
    const kubectl = async (kubeconfig: string, ...args: readonly string[]) => {
      const env = { PATH: process.env['PATH'], HOME: dir, KUBECONFIG: kubeconfig };
      return new Promise<string>((done) =>
        execFile('kubectl', args, { cwd: api.dir, env }, (error, out, err) => done(error ? err : `ok ${out}`)),
      );
    };
    const secrets = (token: string) => kubectl('team.conf', 'get', 'secrets', `--token=${token}`);

    test('an admin logs in at an issuer, although another one is down, and a token for another client is rejected', async () => {
      await api.apply();
      await api.run(0, 'kubeconfig', '--oidc', '--out', 'team.conf');
      expect(readFileSync(join(api.dir, 'team.conf'), 'utf8')).not.toMatch(/client-key|token:/);
      const token = (await issuers[0]?.login('bob')) ?? '';
      await eventually('bob is an admin', async () => (await secrets(token)).startsWith('ok'), 60);
      expect(await secrets((await issuers[0]?.login('bob', 'other')) ?? '')).toMatch(/must be logged in/);
      expect(await secrets((await issuers[1]?.login('bob')) ?? '')).toMatch(/must be logged in/);
      expect(readFileSync(join(api.dir, 'audit.log'), 'utf8')).toContain('"username":"oidc:bob@example.com"');
    });

    test('a second issuer works without a restart, and its users and groups are not those of the first', async () => {
      api.setSpec(access([0, 1], ['ann', 'partner1:eve@example.com']));
      await api.run(0, 'render');
      await api.apply();
      const [eve = '', bob = ''] = [await issuers[1]?.login('eve'), await issuers[1]?.login('bob')];
      await eventually('eve is an admin', async () => (await secrets(eve)).startsWith('ok'), 150);
      expect(await secrets(bob)).toMatch(/Forbidden.*"partner1:bob@example.com"/);
    });

    test('a personal certificate works next to another cluster, until its name is removed', async () => {
      const [home, other] = [emptyDir(), emptyDir()];
      bootstrapWith({}, other, 'init', '--name', 'other', ...HA_OPTIONS, '--set', 'spec.access.admins.users=[ann]');
      for (const cwd of [other, api.dir])
        expect(bootstrapWith({ HOME: home }, cwd, 'kubeconfig', 'ann', '--admin', '--merge').status).toBe(0);
      const asAnn = () => kubectl(join(home, '.kube/config'), '--context', 'ann@kubernetes', 'get', 'secrets');
      expect(await asAnn()).toMatch(/^ok/);
      expect(readFileSync(join(api.dir, 'audit.log'), 'utf8')).toContain('"username":"ann"');
      expect(
        await kubectl(`${other}/admin.conf:admin.conf`, '--context', 'kubernetes-admin@kubernetes', 'get', 'secrets'),
      ).toMatch(/^ok/);
      api.setSpec(access([0, 1], []));
      await api.apply();
      await eventually('ann is no admin', async () => /Forbidden.*"ann"/.test(await asAnn()));
      api.setSpec({});
      expect(await api.apply()).toContain('ClusterRoleBinding bootstrap:admins deleted');
    });
  },
);
