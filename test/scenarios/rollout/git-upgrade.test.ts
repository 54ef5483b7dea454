import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { beforeAll, describe, expect, test } from 'vitest';
import { newestEtcdTag } from '../../../src/kubernetes/versions/etcd-releases.ts';
import { profileText } from '../../support/repository.ts';
import { needTool } from '../../support/tools.ts';
import { parsed, run, sharedWorld, TIMEOUT_MS } from '../../world/commands.ts';

const OLD = 'v1.36.2';
const NEW = 'v1.37.4';

// @module-tag slow: 90 s
describe.runIf(needTool('etcd') && needTool('sshd') && needTool('openssl'))(
  'an upgrade that a profile starts, with `apply --frozen`',
  { timeout: TIMEOUT_MS },
  () => {
    const given = sharedWorld(1);
    const clusterFile = () => join(given().dir, 'cluster.yaml');
    const manifest = (name: string) => given().node('cp1').read(`/etc/kubernetes/manifests/${name}.yaml`);
    const command = (status: number, ...args: readonly string[]) => {
      const ran = run(given().dir, args, { status });
      return { ...ran, output: `${ran.stdout}${ran.stderr}`.replace(/\s+/g, ' ') };
    };
    const apply = (status = 0) => command(status, 'apply', '--frozen', '--yes').output;

    let original = '';
    /** Also restores the cluster file. */
    const setProfile = (kubernetesVersion: string, upgrade?: object) => {
      writeFileSync(join(given().dir, 'corp.yaml'), profileText({ kubernetesVersion, upgrade }, ['single']));
      writeFileSync(clusterFile(), original);
    };
    beforeAll(() => {
      const text = readFileSync(given().clusterFile({ profiles: ['./corp.yaml'] }), 'utf8');
      original = text.replace(/^ {2}kubernetesVersion: .*\n/m, '');
      setProfile(OLD);
      apply();
    }, TIMEOUT_MS);

    test('names the exact previous version and the next commits, in every run', () => {
      setProfile(NEW);
      for (const output of [apply(), apply(), command(0, 'apply', '--frozen', '--dry-run').output]) {
        expect(output).toContain(`a downgrade to ${OLD} stays possible`);
        expect(output).toContain(`commit \`upgrade: {finished: ${NEW}}\` in the spec of corp.yaml`);
        expect(output).toContain('To undo it, revert the commit');
      }
      expect(manifest('kube-apiserver')).toContain('--emulated-version=1.36');
      expect(readFileSync(clusterFile(), 'utf8')).toBe(original);
    });

    test('is an unfinished upgrade for `status`, and no problem', () => {
      setProfile(NEW, { soak: '24h' });
      for (const access of [[], ['--kubeconfig', 'admin.conf']]) {
        const found = parsed(command(0, 'status', '-o', 'json', ...access));
        expect(found).toMatchObject({ cluster: { upgradedFrom: OLD }, problems: [] });
        expect(JSON.stringify(found)).not.toContain('the kubelet is older');
      }
    });

    test('is undone by the previous profile', () => {
      expect(command(64, 'upgrade', '--undo', '--no-apply').output).toContain('revert the commit');
      setProfile(OLD);
      expect(apply()).not.toContain('downgrade');
      expect(manifest('kube-apiserver')).toContain(`:${OLD}`);
      expect(manifest('kube-apiserver')).not.toContain('emulated');
    });

    test('is undone by `upgrade --undo`', () => {
      setProfile(NEW);
      apply();
      expect(command(0, 'upgrade', '--undo', '--yes').output).toContain(`goes back from ${NEW} to ${OLD}`);
      expect(manifest('kube-apiserver')).toContain(`:${OLD}`);
      expect(command(64, 'upgrade', '--finish', '--yes').output).toContain('no upgrade is in progress');
    });

    test('is not finished before the nodes have run it for spec.upgrade.soak', () => {
      setProfile(NEW, { soak: '24h' });
      expect(apply()).toContain('To finish the upgrade after 24h');
      expect(command(76, 'upgrade', '--finish', '--yes').output).toContain('cannot be finished before');
      setProfile(NEW, { soak: '24h', finished: NEW, since: '2020-01-01T00:00:00Z' });
      expect(apply(76)).toContain('cannot be finished before');
      expect(manifest('kube-apiserver')).toContain('--emulated-version=1.36');
    });

    test('can be finished by `upgrade --finish`', () => {
      setProfile(NEW, { soak: '1s' });
      const { output } = command(2, 'upgrade', '--finish', '--check');
      expect(output).toContain(`the upgrade from ${OLD} to ${NEW} is finished`);
      expect(output).toContain(`upgrade: {finished: ${NEW}}`);
    });

    test('is finished by the field that `upgrade --finish --no-apply` names, and then the kubelets are next', () => {
      expect(command(64, 'upgrade', '--finish', '--no-apply').output).toContain(`spec.upgrade.finished to ${NEW}`);
      setProfile(NEW, { soak: '1s', finished: NEW });
      const output = apply();
      expect(output).toContain(`the upgrade to ${NEW} is finished`);
      expect(output).toContain('1 kubelet with an older minor version: cp1');
      expect(manifest('kube-apiserver')).not.toContain('emulated');
      expect(manifest('etcd')).toContain(`etcd:${newestEtcdTag('3.7')}`);
      expect(apply()).not.toContain('upgrade');

      setProfile(OLD);
      expect(apply(76)).toContain('would be downgraded');
    });
  },
);
