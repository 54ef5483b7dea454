import { execFileSync } from 'node:child_process';
import { X509Certificate } from 'node:crypto';
import { chmodSync, existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { bootstrap, clusterDir, emptyDir, filesOf, HA_OPTIONS, snapshot } from '../support/cli.ts';
import { THREE, unprotectedFile } from '../support/spec.ts';

// @module-tag slow: 5 s

function initialised(spec = THREE): string {
  const dir = clusterDir(unprotectedFile(spec));
  const ran = bootstrap(dir, 'init');
  expect([ran.status, ran.stderr]).toEqual([0, '']);
  return dir;
}

describe('render', () => {
  test('regenerates nodes/ and the kubeconfigs with the same bytes', () => {
    const dir = initialised();
    const before = snapshot(dir);
    rmSync(join(dir, 'nodes'), { recursive: true });
    rmSync(join(dir, 'admin.conf'));
    expect(bootstrap(dir, 'render').status).toBe(0);
    expect(snapshot(dir)).toEqual(before);
  });

  test('renews only certificates that no longer match, and shows the reason', () => {
    const dir = initialised();
    const before = snapshot(join(dir, 'pki'));
    writeFileSync(join(dir, 'cluster.yaml'), unprotectedFile(`${THREE}\napiServer: {certSANs: [api.example.org]}`));
    const ran = bootstrap(dir, 'render');
    expect(ran.status).toBe(0);
    for (const node of ['cp1', 'cp2', 'cp3'])
      expect(ran.stdout).toMatch(new RegExp(`renewed pki/nodes/${node}/apiserver.crt: .*api\\.example\\.org`));
    const after = snapshot(join(dir, 'pki'));
    const changed = Object.keys(after).filter((path) => after[path] !== before[path]);
    expect(changed).toEqual(
      ['cp1', 'cp2', 'cp3'].flatMap((n) => [`nodes/${n}/apiserver.crt`, `nodes/${n}/apiserver.key`]),
    );
    const rendered = readFileSync(join(dir, 'nodes/cp2/etc/kubernetes/pki/apiserver.crt'));
    expect(new X509Certificate(rendered).subjectAltName).toContain('DNS:api.example.org');
  });

  test('--renew-before renews certificates that expire sooner', () => {
    const dir = initialised();
    expect(bootstrap(dir, 'render', '--renew-before', '2000h').stdout).toContain('nothing to change');
    expect(bootstrap(dir, 'render', '--renew-before', '366d').status).toBe(64);
    writeFileSync(
      join(dir, 'cluster.yaml'),
      unprotectedFile(`${THREE}
pki: {certValidity: 9000h}`),
    );
    expect(bootstrap(dir, 'render', '--renew-before', '8900h').stdout.match(/^renewed /gm)?.length).toBe(35);
    expect(bootstrap(dir, 'render', '--renew-before', '8900h').stdout).toContain('nothing to change');
    expect(bootstrap(dir, 'render', '--renew-before', 'soon').status).toBe(64);
  });

  test('does not renew certificates with a short lifetime in every run', () => {
    const dir = initialised(`${THREE}\npki: {certValidity: 720h}`);
    expect(bootstrap(dir, 'render').stdout).toContain('nothing to change');
  });

  test('--dry-run shows a diff without the content of secret files, and writes nothing', () => {
    const dir = initialised();
    const before = snapshot(dir);
    const ran = bootstrap(
      dir,
      'render',
      '--dry-run',
      '--set',
      'spec.scheduler.extraArgs.v=4',
      '--set',
      'spec.apiServer.certSANs=[a.example.com]',
    );
    expect(ran.status).toBe(0);
    expect(ran.stdout).toContain('+    - --v=4');
    expect(ran.stdout).toContain('--- nodes/cp1/etc/kubernetes/pki/apiserver.key\n(secret: not shown)');
    expect(snapshot(dir)).toEqual(before);
  });

  test('--node writes only the files of that node', () => {
    const dir = initialised();
    const before = snapshot(join(dir, 'nodes'));
    expect(bootstrap(dir, 'render', '--node', 'cp2', '--set', 'spec.scheduler.extraArgs.v=4').status).toBe(0);
    const after = snapshot(join(dir, 'nodes'));
    expect(Object.keys(after).filter((path) => after[path] !== before[path] && path !== '.rendered.json')).toEqual([
      'cp2/etc/kubernetes/manifests/kube-scheduler.yaml',
    ]);
    const wrong = bootstrap(dir, 'render', '--node', 'cp9');
    expect([wrong.status, wrong.stderr]).toEqual([64, expect.stringContaining('node "cp9" does not exist')]);
  });

  test('deletes files of earlier runs that are no longer needed, such as those of a removed node', () => {
    const dir = initialised(
      `${THREE}\n  - {name: cp4, addresses: [10.0.0.14]}\n  - {name: cp5, addresses: [10.0.0.15]}\nfiles: [{path: /etc/motd, content: hello}]`,
    );
    writeFileSync(join(dir, 'cluster.yaml'), unprotectedFile(THREE));
    const ran = bootstrap(dir, 'render');
    expect(ran.status).toBe(0);
    expect(ran.stderr).toContain('pki/nodes still contains keys of removed nodes: cp4');
    expect(filesOf(join(dir, 'nodes')).filter((path) => /motd/.test(path))).toEqual([]);
    expect([existsSync(join(dir, 'nodes/cp4')), existsSync(join(dir, 'nodes/cp5'))]).toEqual([false, false]);
  });

  test('restores an edited file and reports that it was edited', () => {
    const dir = initialised();
    const path = join(dir, 'nodes/cp1/etc/kubernetes/manifests/etcd.yaml');
    const good = readFileSync(path);
    writeFileSync(path, `${good}# mine\n`);
    chmodSync(path, 0o600);
    expect(bootstrap(dir, 'render').stdout).toContain(
      '~ nodes/cp1/etc/kubernetes/manifests/etcd.yaml (had been edited manually)',
    );
    expect(readFileSync(path)).toEqual(good);
  });

  test('reports what to do without a cluster file or a CA key', () => {
    const none = bootstrap(emptyDir(), 'render');
    expect([none.status, none.stderr]).toEqual([
      64,
      expect.stringContaining('`bootstrap init` creates a cluster file'),
    ]);
    const dir = initialised();
    rmSync(join(dir, 'pki/ca.key'));
    const lost = bootstrap(dir, 'render');
    expect([lost.status, lost.stderr]).toEqual([
      76,
      expect.stringContaining('nodes/cp1/etc/kubernetes/pki/ca.key is still there'),
    ]);
    for (const node of ['cp1', 'cp2', 'cp3']) rmSync(join(dir, 'nodes', node, 'etc/kubernetes/pki/ca.key'));
    expect(bootstrap(dir, 'render').status).toBe(76);
    expect(bootstrap(dir, 'render', '--accept-losses').status).toBe(0);
    const ran = bootstrap(dir, 'render', '--set', 'spec.apiServer.certSANs=[a.example.com]');
    expect(ran.status).not.toBe(0);
    expect(ran.stderr).toMatch(/pki\/ca\.key/);
  });

  test('never replaces lost CAs with new ones, and neither does init', () => {
    const dir = initialised();
    rmSync(join(dir, 'pki'), { recursive: true });
    const before = snapshot(dir);
    for (const command of ['render', 'init']) {
      const ran = bootstrap(dir, command);
      expect([ran.status, ran.stderr]).toEqual([76, expect.stringContaining('restore pki/ from a backup')]);
      expect(snapshot(dir)).toEqual(before);
    }
  });

  test('never overwrites unmanaged files', () => {
    const dir = clusterDir(unprotectedFile(THREE));
    writeFileSync(join(dir, 'admin.conf'), 'mine');
    mkdirSync(join(dir, 'nodes/cp1/etc/kubernetes/manifests'), { recursive: true });
    writeFileSync(join(dir, 'nodes/cp1/etc/kubernetes/manifests/etcd.yaml'), 'mine');
    const ran = bootstrap(dir, 'init');
    expect(ran.status).toBe(76);
    expect(ran.stderr).toMatch(
      /nodes\/cp1\/etc\/kubernetes\/manifests\/etcd\.yaml would be overwritten\nadmin\.conf would be/,
    );
    expect(readFileSync(join(dir, 'admin.conf'), 'utf8')).toBe('mine');
  });

  test('uses custom templates', () => {
    const dir = initialised();
    const own = join(dir, 'templates/manifests');
    execFileSync('mkdir', ['-p', own]);
    const builtin = readFileSync(new URL('../../templates/manifests/kube-scheduler.yaml.hbs', import.meta.url), 'utf8');
    writeFileSync(
      join(own, 'kube-scheduler.yaml.hbs'),
      builtin.replace('tier: control-plane', 'tier: control-plane\n    team: platform'),
    );
    expect(bootstrap(dir, 'render').status).toBe(0);
    expect(readFileSync(join(dir, 'nodes/cp1/etc/kubernetes/manifests/kube-scheduler.yaml'), 'utf8')).toContain(
      'team: platform',
    );
    writeFileSync(join(own, 'kube-scheduler.yaml.hbs'), builtin.replace('{{yaml image}}', '{{image}}'));
    const wrong = bootstrap(dir, 'render');
    expect([wrong.status, wrong.stderr]).toEqual([
      65,
      expect.stringMatching(/templates\/manifests\/kube-scheduler\.yaml\.hbs:\d+:\d+: /),
    ]);
  });
});

describe('the same cluster', () => {
  test('results in the same files in two directories with the same PKI', () => {
    const [a, b] = [emptyDir(), emptyDir()];
    bootstrap(a, 'init', ...HA_OPTIONS);
    execFileSync('cp', ['-r', join(a, 'pki'), join(a, 'cluster.yaml'), b]);
    expect(bootstrap(b, 'render').status).toBe(0);
    expect(snapshot(join(b, 'nodes'))).toEqual(snapshot(join(a, 'nodes')));
  });
});
