import { execFileSync } from 'node:child_process';
import { cpSync, existsSync, mkdirSync, mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, test, vi } from 'vitest';
import { newIdentity } from '../../../src/pki/age/age.ts';
import { snapshot } from '../../support/cli.ts';
import { needTool } from '../../support/tools.ts';
import { alive, run, sharedWorld, TIMEOUT_MS } from '../../world/commands.ts';

// @module-tag slow: 80 s
describe.runIf(needTool('etcd') && needTool('sshd') && needTool('openssl'))(
  '`apply --frozen` in a clone of the cluster directory',
  { timeout: TIMEOUT_MS },
  () => {
    const given = sharedWorld(1);
    // otherwise, the keys would not be in git
    beforeAll(async () => {
      vi.stubEnv('BOOTSTRAP_AGE_IDENTITY', (await newIdentity()).secret.reveal());
      run(given().dir, ['pki', 'encrypt'], { status: 0 });
    });
    afterAll(() => void vi.unstubAllEnvs());
    let clone = '';
    const update = () => {
      for (const name of readdirSync(given().dir))
        if (/^(cluster\.yaml|pki|ssh_config.*)$/.test(name))
          cpSync(join(given().dir, name), join(clone, name), { recursive: true });
    };
    beforeEach(() => {
      clone = mkdtempSync(join(tmpdir(), 'bootstrap-test-'));
      update();
    });
    afterEach(() => rmSync(clone, { recursive: true, force: true }));

    /** Applies the clone, which must stay as it is. */
    const apply = (status: number) => {
      const before = snapshot(clone);
      const ran = run(clone, ['apply', '--frozen', '--yes'], { status });
      expect(snapshot(clone)).toEqual(before);
      expect(existsSync(join(clone, 'logs'))).toBe(false);
      return ran;
    };
    /** Applying fails, and no process on the node restarts. */
    const fails = () => {
      const before = alive(given(), 'cp1');
      const { stderr } = apply(76);
      expect(alive(given(), 'cp1')).toEqual(before);
      return stderr;
    };

    test('creates and changes a cluster, and writes nothing', () => {
      expect(apply(0).stdout).toContain('cp1');
      given().clusterFile({ scheduler: { extraArgs: { v: 4 } } });
      update();
      expect(apply(0).stdout).toContain('cp1 is at revision 2');
      expect(apply(0).stdout).toContain('nothing to do');
    });

    test('issues certificates that only the node keeps, and the next clone uses them', () => {
      given().clusterFile({ apiServer: { certSANs: ['127.0.0.1', 'api.example.org'] } });
      update();
      expect(apply(0).stdout).toContain('cp1 is at revision 3');
      expect(apply(0).stdout).toContain('nothing to do');
      expect(run(clone, ['apply', '--frozen', '--dry-run'], { status: 0 }).stdout).toContain('nothing to do');
    });

    test('fails for a node without certificates in the clone, because it could never be removed', () => {
      rmSync(join(clone, 'pki/nodes'), { recursive: true });
      expect(fails()).toContain('pki/nodes/cp1/apiserver.crt');
    });

    test('fails if there are new keys that must be kept, until `render` was run', () => {
      const encrypted = {
        apiServer: { certSANs: ['127.0.0.1', 'api.example.org'] },
        encryption: { provider: 'secretbox' },
      };
      given().clusterFile(encrypted);
      update();
      const stderr = fails();
      expect(stderr).toMatch(/ {2}pki\/encryption\/\S+\.age\n/);
      expect(stderr).not.toContain('pki/nodes');
      expect(stderr).toContain('run `bootstrap render`, and commit cluster.yaml and pki/');
    });

    test('keeps an old endpoint in the certificates that only the node has', () => {
      given().clusterFile({ controlPlaneEndpoint: `127.0.0.2:${given().endpointPort}` });
      update();
      apply(0);
      expect(apply(0).stdout).toContain('nothing to do');
      expect(run(clone, ['status', '--verbose']).stdout).toMatch(/localhost:\d+ stays in the certificates/);
      given().clusterFile({});
    });

    test('keeps a downgrade possible after an upgrade, until the cluster file finishes it', () => {
      const change = (spec: Parameters<ReturnType<typeof given>['clusterFile']>[0], status = 0) => {
        given().clusterFile(spec);
        update();
        return apply(status);
      };
      const finished = { kubernetesVersion: 'v1.37.4', upgrade: { finished: 'v1.37.4' } };
      expect(change(finished, 76).stderr).toContain('cp1 does not run v1.37.4 yet');
      const { stderr } = change({ kubernetesVersion: 'v1.37.4', upgrade: { finished: 'v1.36.2' } });
      expect(stderr).toContain('a downgrade to v1.36.2 stays possible until spec.upgrade.finished is v1.37.4');
      expect(stderr).toContain('snapshot of etcd: cp1:/var/lib/bootstrap-snapshots/');
      expect(apply(0).stdout).toContain('nothing to do');
      expect(change({ kubernetesVersion: 'v1.36.2' }).stdout).toContain('cp1 is at revision');

      // the same with the commands that edit the cluster file in a pull request
      for (const options of [['--to', 'v1.37.4'], ['--finish']]) {
        run(clone, ['upgrade', ...options, '--no-apply'], { status: 0 });
        expect(apply(0).stdout).toContain('cp1 is at revision');
      }
      expect(apply(0).stdout).toContain('nothing to do');
      expect(change({ kubernetesVersion: 'v1.36.2' }, 76).stderr).toContain('would be downgraded');
    });

    test('publishes static pods only to an existing directory', () => {
      given().clusterFile({ kubernetesVersion: 'v1.37.4', serve: { endpoint: '192.0.2.9' } });
      run(given().dir, ['render'], { status: 0 });
      update();
      expect(fails()).toContain('--frozen: serve does not exist');
      mkdirSync(join(clone, 'serve'));
      run(clone, ['apply', '--frozen', '--yes'], { status: 0 });
      expect(readdirSync(join(clone, 'serve'))).toContain('index.json');
    });

    test('rejects an older git commit than the last applied one, unless allowed', () => {
      const git = (...args: readonly string[]) => execFileSync('git', ['-C', clone, ...args], { encoding: 'utf8' });
      const commit = (date: string) => {
        const env = { ...process.env, GIT_COMMITTER_DATE: `${date}T00:00:00Z` };
        const user = ['-c', 'user.name=ann', '-c', 'user.email=ann@example.com'];
        const args = ['-C', clone, ...user, 'commit', '--allow-empty', '-qm', date];
        execFileSync('git', args, { env });
      };
      const frozen = (status: number, ...args: readonly string[]) =>
        run(clone, ['apply', '--frozen', '--yes', ...args], { status });
      mkdirSync(join(clone, 'serve'));
      git('init', '-q');
      commit('2026-03-01');
      commit('2026-03-02');
      frozen(0);
      expect(run(clone, ['apply', '--frozen', '--dry-run'], { status: 0 }).stdout).toContain('nothing to do');
      git('checkout', '-q', 'HEAD~');
      expect(frozen(76).stderr).toMatch(
        /commit \w{12} of 2026-03-01T00:00:00Z is older than \w{12} of 2026-03-02T00:00:00Z, which was applied last/,
      );
      frozen(0, '--allow-older');
    });
  },
);
