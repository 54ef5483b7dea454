import { existsSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import {
  bootstrap,
  clusterDir,
  emptyDir,
  filesOf,
  HA_OPTIONS,
  type Ran,
  snapshot,
  WITHOUT_DEFAULTS,
} from '../../support/cli.ts';
import { unprotectedFile } from '../../support/spec.ts';

const ONE = 'nodes: [{name: cp1, addresses: [10.0.0.11]}]';

/** A cluster of one control-plane node. */
function single(spec = ''): string {
  const dir = clusterDir(unprotectedFile(`${ONE}\n${spec}`));
  succeeds(bootstrap(dir, 'init'));
  return dir;
}

function succeeds(ran: Ran): Ran {
  expect(ran.status, ran.stdout + ran.stderr).toBe(0);
  expect(ran.stdout + ran.stderr).not.toMatch(/PRIVATE KEY|undefined|\[object/);
  return ran;
}

/** Files whose content or mode has changed. */
function changed(dir: string, before: Readonly<Record<string, string>>): readonly string[] {
  const after = snapshot(dir);
  return Object.keys(after).filter((path) => before[path] !== after[path]);
}

const renew = (dir: string, ...args: readonly string[]) => bootstrap(dir, 'certs', 'renew', ...args);

describe('certs renew', () => {
  test('renews all certificates of three control-plane nodes and renders the files; with 1.36 nothing restarts', () => {
    const dir = emptyDir();
    succeeds(bootstrap(dir, 'init', ...HA_OPTIONS));
    const before = snapshot(dir);
    const { stdout } = succeeds(renew(dir));
    expect(stdout).toMatch(/^renewed 35 certificates with new keys, valid until \d{4}-\d\d-\d\d\n/);
    expect(stdout).toContain('  here: admin, super-admin\n  cp1, cp2, cp3: apiserver, apiserver-kubelet-client,');
    expect(stdout).toContain('Applying it restarts nothing');
    expect(stdout).toContain('bootstrap apply');
    expect(stdout.split('\n').filter((line) => line.length > 80)).toEqual([]);
    const files = changed(dir, before);
    expect(files.filter((path) => /^pki\/.*\.(crt|key)$/.test(path))).toHaveLength(70);
    expect(files.filter((path) => path.includes('/manifests/') || /(^|\/)(ca|sa|.*-ca)\./.test(path))).toEqual([]);
    expect(files).toEqual(
      expect.arrayContaining(['admin.conf', 'super-admin.conf', 'nodes/cp1/etc/kubernetes/admin.conf']),
    );
    expect(succeeds(bootstrap(dir, 'render')).stdout).toContain('nothing to change');
  });

  test('renews only the selected certificates of one node, and changes no other file', () => {
    const dir = emptyDir();
    succeeds(bootstrap(dir, 'init', ...HA_OPTIONS, ...WITHOUT_DEFAULTS));
    const before = snapshot(dir);
    succeeds(renew(dir, 'apiserver', 'etcd/server', '--node', 'cp2', '--keep-keys'));
    expect(changed(dir, before).filter((path) => !path.startsWith('nodes/.'))).toEqual([
      'nodes/cp2/etc/kubernetes/pki/apiserver.crt',
      'nodes/cp2/etc/kubernetes/pki/etcd/server.crt',
      'pki/nodes/cp2/apiserver.crt',
      'pki/nodes/cp2/etcd/server.crt',
      'pki/undelivered.json',
    ]);
  });

  test('prints the same with --dry-run, and writes nothing', () => {
    const dir = single();
    const before = snapshot(dir);
    const { stdout } = succeeds(renew(dir, 'scheduler', '--dry-run'));
    expect(stdout).toMatch(/^would renew 1 certificate with new keys, valid until /);
    expect(snapshot(dir)).toEqual(before);
  });

  test('reports its changes as data', () => {
    const dir = single();
    const data = JSON.parse(succeeds(renew(dir, 'controller-manager', '-o', 'json')).stdout);
    expect(data).toMatchObject({
      renewed: [
        {
          name: 'controller-manager',
          node: 'cp1',
          path: 'pki/nodes/cp1/controller-manager.crt',
          key: 'new',
          reasons: [],
        },
      ],
      alsoIssued: [],
      elsewhere: [],
      restarts: {},
    });
    expect(data.files.map(({ path }: { path: string }) => path)).toEqual([
      'nodes/cp1/etc/kubernetes/pki/controller-manager/client.crt',
      'nodes/cp1/etc/kubernetes/pki/controller-manager/client.key',
    ]);
  });

  test('renews only certificates that expire within the given time, and only once', () => {
    const dir = single('pki: {certValidity: 480h}');
    const before = snapshot(dir);
    const nothing = succeeds(renew(dir, '--expires-within', '10d'));
    expect(nothing.stdout).toMatch(
      /^nothing to renew: none of 13 certificates expires within 10 days; the first expiry is on \d{4}-\d\d-\d\d\n$/,
    );
    expect(changed(dir, before)).toEqual([]);
    const longer = ['--set', 'spec.pki.certValidity=4800h', '--expires-within', '30d'];
    expect(succeeds(renew(dir, ...longer)).stdout).toMatch(/^renewed 13 certificates /);
    expect(succeeds(renew(dir, ...longer)).stdout).toMatch(/^nothing to renew: /);
  });

  test('uses names and algorithm of the cluster file, also with --keep-keys, and reports keys that could not be kept', () => {
    const dir = single();
    const key = () => readFileSync(join(dir, 'pki/nodes/cp1/apiserver.key'), 'utf8');
    const before = key();
    const sets = ['--set', 'spec.apiServer.certSANs=[more.example.com]'];
    expect(succeeds(renew(dir, 'apiserver', '--keep-keys', ...sets)).stdout).toContain(
      'pki/nodes/cp1/apiserver.crt: lacks the DNS name more.example.com',
    );
    expect(key()).toBe(before);
    const { stdout } = succeeds(
      renew(dir, 'apiserver', '--keep-keys', ...sets, '--set', 'spec.pki.algorithm=ECDSA-P384'),
    );
    expect(stdout).toMatch(/^renewed 1 certificate with new keys/);
    expect(stdout).toMatch(/apiserver\.crt: has a key of type ECDSA-P256 instead of\s+ECDSA-P384/);
    expect(key()).not.toBe(before);
  });

  test('restarts nothing on older versions either, because their kubeconfigs also refer to files', () => {
    const dir = single('kubernetesVersion: v1.33.4');
    expect(JSON.parse(succeeds(renew(dir, '-o', 'json')).stdout).restarts).toEqual({});
  });

  test('shows what restarts if other files have changed too', () => {
    const dir = emptyDir();
    succeeds(bootstrap(dir, 'init', ...HA_OPTIONS));
    const outputWith = (...sets: readonly string[]) =>
      succeeds(renew(dir, 'admin', '--dry-run', ...sets.flatMap((set) => ['--set', set]))).stdout.replace(/\s+/g, ' ');
    expect(outputWith('spec.scheduler.extraArgs.v=3')).toContain(
      'Applying it restarts kube-scheduler on cp1, cp2, cp3, one control-plane node at a time.',
    );
    expect(outputWith('spec.kubelet.config.maxPods=90')).toContain('restarts kubelet on cp1, cp2, cp3, one');
  });

  test('reports wrong usage and writes nothing', () => {
    const dir = single();
    const before = snapshot(dir);
    for (const [args, expectedText] of [
      [['apisrver'], 'unknown certificate "apisrver"\n  did you mean "apiserver"?'],
      [['super-admin', '--node', 'cp1'], 'cp1 has no certificate super-admin\n  it belongs to the cluster directory'],
      [['--node', 'cp9'], 'node "cp9" does not exist'],
      [['etcd'], 'unknown certificate "etcd"\n  this is a CA: `bootstrap certs rotate-ca etcd`'],
      [['sa'], 'unknown certificate "sa"\n  this is a key: `bootstrap certs rotate-sa-key`'],
      [['--expires-within', '9000h'], '--expires-within 9000h: must be shorter than the validity of new certificates'],
    ] as const) {
      const ran = renew(dir, ...args);
      expect(ran.status).toBe(64);
      expect(ran.stderr).toContain(expectedText);
    }
    expect(snapshot(dir)).toEqual(before);
  });

  test('skips certificates of external CAs with a hint, and fails if they are requested by name', () => {
    const dir = single();
    rmSync(join(dir, 'pki/etcd/ca.key'));
    const { stdout } = succeeds(renew(dir));
    expect(stdout).toMatch(/^renewed 9 certificates /);
    expect(stdout).toMatch(/4 certificates not renewed, because the CA is external; `bootstrap certs csr`/);
    expect(stdout).toContain('cp1: apiserver-etcd-client, etcd/server, etcd/peer, etcd/healthcheck-client');
    const before = snapshot(dir);
    const named = renew(dir, 'apiserver', 'etcd/peer');
    expect(named.status).toBe(1);
    expect(named.stderr).toContain('etcd/peer.crt: should be renewed; issuing it needs');
    expect(named.stderr).toContain('bootstrap certs csr');
    expect(snapshot(dir)).toEqual(before);
  });

  test('creates nothing without a PKI', () => {
    const dir = clusterDir(unprotectedFile(ONE));
    const ran = renew(dir);
    expect(ran.status).toBe(64);
    expect(ran.stderr).toContain('does not contain a PKI yet');
    expect(existsSync(join(dir, 'pki'))).toBe(false);
    expect(filesOf(dir)).toEqual(['cluster.yaml']);
  });
});

test('a renewal lists the user-data that still has the old certificates', () => {
  const dir = emptyDir();
  succeeds(bootstrap(dir, 'init', ...HA_OPTIONS));
  succeeds(bootstrap(dir, 'user-data'));
  expect(succeeds(bootstrap(dir, 'certs', 'renew', '--dry-run')).stderr).not.toContain('outdated');
  expect(succeeds(bootstrap(dir, 'certs', 'renew', '--node', 'cp2')).stderr).toMatch(
    /outdated.*: user-data\/cp2\.yaml;/,
  );
});
