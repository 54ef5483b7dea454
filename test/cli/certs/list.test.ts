import { spawnSync } from 'node:child_process';
import { readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { parse } from 'yaml';
import { bootstrap, emptyDir, filesOf, HA_OPTIONS, snapshot, WITHOUT_DEFAULTS } from '../../support/cli.ts';
import { expectExposition } from '../../support/exposition.ts';
import { needTool } from '../../support/tools.ts';

// @module-tag slow: 10 s

interface Row {
  readonly name: string;
  readonly node: string | null;
  readonly state: string;
  readonly uses: readonly { readonly component: string; readonly by: string }[];
  readonly path: string;
  readonly nodePaths: readonly string[];
  readonly problems: readonly string[];
  readonly onRenewal: { readonly kind: string; readonly restarts: readonly string[]; readonly text: string } | null;
}

const rowsOf = (stdout: string): readonly Row[] =>
  (JSON.parse(stdout) as { readonly certificates: readonly Row[] }).certificates;
const rowOf = (stdout: string, name: string, node: string | null = 'cp1'): Row | undefined =>
  rowsOf(stdout).find((each) => each.name === name && each.node === node);

function ha(...more: readonly string[]): string {
  const dir = emptyDir();
  const { status, stderr } = bootstrap(dir, 'init', '--quiet', ...HA_OPTIONS, ...WITHOUT_DEFAULTS, ...more);
  expect(status, stderr).toBe(0);
  return dir;
}

describe('certs list', () => {
  test('shows every certificate of every node in a table that fits 80 columns, and changes nothing', () => {
    const dir = ha();
    const before = snapshot(dir);
    const { status, stdout, stderr } = bootstrap(dir, 'certs', 'list');
    expect([status, stderr]).toEqual([0, '']);
    const lines = stdout.trimEnd().split('\n');
    for (const line of lines) expect(line.length, line).toBeLessThanOrEqual(80);
    expect(lines[0]).toMatch(/^CAs +EXPIRES +LEFT +STATE +CA +RENEWAL$/);
    expect(lines.filter((line) => !line.startsWith(' '))).toEqual([lines[0], 'cluster directory', 'cp1', 'cp2', 'cp3']);
    expect(stdout).toMatch(/^ {2}kubernetes +\d{4}-\d\d-\d\d +3649d +ok +- +rotate$/m);
    expect(stdout).toMatch(/^ {2}apiserver-kubelet-client +\d{4}-\d\d-\d\d +364d +ok +kubernetes +reload$/m);
    expect(stdout).not.toMatch(/[\u001b]|undefined|NaN/);
    expect(snapshot(dir)).toEqual(before);
  });

  test('shows the users of each certificate with flag or kubeconfig, its path and the effect of renewing it', () => {
    const { stdout } = bootstrap(ha(), 'certs', 'list', '-o', 'json', '--node', 'cp1');
    expect(new Set(rowsOf(stdout).map(({ node }) => node))).toEqual(new Set([null, 'cp1']));
    expect(rowOf(stdout, 'apiserver')).toMatchObject({
      uses: [{ component: 'kube-apiserver', by: '--tls-cert-file' }],
      path: 'pki/nodes/cp1/apiserver.crt',
      nodePaths: ['/etc/kubernetes/pki/apiserver.crt', '/etc/kubernetes/pki/apiserver.key'],
      onRenewal: { kind: 'reload', restarts: [], withinSeconds: 60, text: 'reload within 1 min' },
    });
    expect(rowOf(stdout, 'controller-manager')).toMatchObject({
      uses: [{ component: 'kube-controller-manager', by: '/etc/kubernetes/controller-manager.conf' }],
      onRenewal: { kind: 'reload', withinSeconds: 300 },
    });
    expect(rowOf(stdout, 'etcd/peer')).toMatchObject({
      uses: [{ component: 'etcd', by: '--peer-cert-file' }],
      onRenewal: { kind: 'reload', withinSeconds: 0, text: 'reload with the next connection' },
    });
    expect(rowOf(stdout, 'kubelet')).toMatchObject({
      uses: [{ component: 'kubelet', by: '/etc/kubernetes/kubelet.conf' }],
      onRenewal: { kind: 'own' },
    });
    expect(rowOf(stdout, 'admin')?.uses).toEqual([{ component: 'person', by: '/etc/kubernetes/admin.conf' }]);
    expect(rowOf(stdout, 'super-admin', null)?.uses).toEqual([{ component: 'person', by: 'super-admin.conf' }]);
    // on 1.36 nothing restarts but what keeps its CAs
    expect(
      rowsOf(stdout)
        .filter(({ onRenewal }) => onRenewal?.kind === 'restart')
        .map(({ name }) => name),
    ).toEqual(['kubernetes', 'etcd']);
    expect(rowOf(stdout, 'kubernetes', null)?.onRenewal?.restarts).toEqual([
      'kube-controller-manager',
      'kube-scheduler',
      'kubelet',
    ]);
  });

  test('derives the restarts from the rendered files, which depend on the version and the flags', () => {
    const dir = ha();
    const list = (...sets: readonly string[]) =>
      bootstrap(dir, 'certs', 'list', '-o', 'json', ...sets.flatMap((set) => ['--set', set])).stdout;
    expect(rowOf(list('spec.kubernetesVersion=v1.35.0'), 'kubernetes', null)?.onRenewal?.restarts).toEqual([
      'kube-controller-manager',
      'kube-scheduler',
      'kubelet',
    ]);
    const read = list('spec.apiServer.extraArgs.peer-ca-file=/etc/kubernetes/pki/front-proxy-client.crt');
    expect(rowOf(read, 'front-proxy-client')).toMatchObject({
      uses: [
        { component: 'kube-apiserver', by: '--proxy-client-cert-file' },
        { component: 'kube-apiserver', by: '--peer-ca-file' },
      ],
      onRenewal: { kind: 'restart', text: 'restart kube-apiserver' },
    });
  });

  test('also shows in the table what a renewal would restart', () => {
    const set = 'spec.apiServer.extraArgs.peer-ca-file=/etc/kubernetes/pki/front-proxy-client.crt';
    const { stdout } = bootstrap(ha(), 'certs', 'list', '--node', 'cp2', '--set', set);
    expect(stdout).toMatch(/^ {2}front-proxy-client .* restart$/m);
    expect(stdout).toContain('\nrenewing cp2 front-proxy-client restarts kube-apiserver\n');
  });

  test('works with external CAs, missing certificates and outdated kubeconfigs', () => {
    const dir = ha();
    for (const file of ['ca.key', 'etcd/ca.key', 'nodes/cp1/apiserver.crt']) rmSync(join(dir, 'pki', file));
    for (const node of ['cp1', 'cp2', 'cp3']) rmSync(join(dir, 'nodes', node), { recursive: true });
    writeFileSync(join(dir, 'admin.conf'), readFileSync(join(dir, 'super-admin.conf')));
    const { status, stdout } = bootstrap(dir, 'certs', 'list');
    expect(status).toBe(0);
    expect(stdout).toMatch(/^ {2}apiserver +- +- +missing /m);
    expect(stdout).toContain('admin: admin.conf contains a different one: run `bootstrap render`');
    expect(stdout).toContain('cp1 apiserver: is missing');
    const verbose = parse(bootstrap(dir, 'certs', 'list', '--verbose').stdout);
    expect(verbose.certificates).toContainEqual(expect.objectContaining({ name: 'etcd', state: 'ok', hasKey: false }));
  });

  test('prints the same data as YAML and as JSON', () => {
    const dir = ha();
    const without = (data: Record<string, unknown>) => ({ ...data, generatedAt: '' });
    const [yaml, json] = ['yaml', 'json'].map((format) => bootstrap(dir, 'certs', 'list', '-o', format).stdout);
    expect(without(parse(yaml ?? ''))).toEqual(without(JSON.parse(json ?? '')));
  });

  test('fails without a PKI, and reports which command creates one', () => {
    const dir = ha();
    rmSync(join(dir, 'pki'), { recursive: true });
    const { status, stderr } = bootstrap(dir, 'certs', 'list');
    expect(status).toBe(64);
    expect(stderr).toMatch(
      /^error: pki contains no CAs and keys of this cluster yet\n {2}if the cluster already exists, copy pki/,
    );
  });

  test('reports an unknown node', () => {
    const { status, stderr } = bootstrap(ha(), 'certs', 'list', '--node', 'cp4');
    expect([status, stderr]).toEqual([64, expect.stringContaining('node "cp4" does not exist')]);
  });
});

describe('certs list --prometheus', () => {
  test('writes a valid file that all users can read, and leaves no temporary files', () => {
    const [dir, out] = [ha('--name', 'prod'), emptyDir()];
    const file = join(out, 'bootstrap.prom');
    const { status, stdout, stderr } = bootstrap(dir, 'certs', 'list', '--prometheus', file);
    expect([status, stdout, stderr]).toEqual([0, '', '']);
    expect(filesOf(out)).toEqual(['bootstrap.prom']);
    expect((statSync(file).mode & 0o777).toString(8)).toBe('644');
    const metrics = expectExposition(readFileSync(file, 'utf8'));
    expect([...metrics.keys()]).toEqual([
      'bootstrap_certificate_not_after_seconds',
      'bootstrap_certificate_not_before_seconds',
      'bootstrap_certificates_generated_seconds',
    ]);
    const ends = metrics.get('bootstrap_certificate_not_after_seconds') ?? [];
    expect(ends).toHaveLength(3 + 2 + 33);
    const found = ends.find(({ labels }) => labels['name'] === 'etcd/server' && labels['node'] === 'cp2');
    expect(found?.labels).toEqual({ cluster: 'prod', node: 'cp2', name: 'etcd/server', issuer: 'etcd CA' });
    expect(found?.value).toBeGreaterThan(Date.now() / 1000 + 364 * 86_400);
    expect(found?.value).toBeLessThan(Date.now() / 1000 + 366 * 86_400);
  });

  test('writes to stdout if requested, but not together with other data', () => {
    const dir = ha();
    const { status, stdout } = bootstrap(dir, 'certs', 'list', '--prometheus', '-');
    expect(status).toBe(0);
    expect(expectExposition(stdout).size).toBe(3);
    expect(bootstrap(dir, 'certs', 'list', '--prometheus', '-', '-o', 'json').status).toBe(64);
  });
});

/** It comes with Prometheus itself, which nothing else here needs: the parser above is what every run has. */

describe('certs check', () => {
  const check = (...args: readonly string[]) => bootstrap(ha(), 'certs', 'check', ...args);

  test('succeeds if no certificate expires soon, and shows the first one to expire', () => {
    const { status, stdout, stderr } = check();
    expect([status, stderr]).toEqual([0, '']);
    expect(stdout.replace(/\s+/g, ' ')).toBe(
      '38 certificates, none expires within 30d: the first one expires in 364 days (admin) not seen: the certificates on the nodes; --live checks them ',
    );
  });

  test('counts a third of the lifetime as soon if that is shorter than 30 days', () => {
    expect(check('--set', 'spec.pki.certValidity=24h').stdout).toMatch(/within 8h/);
  });

  test('exits with 2 if a certificate or CA expires soon, and shows how to renew it', () => {
    const { status, stdout } = check('--expires-within', '400d', '--node', 'cp2');
    expect(status).toBe(2);
    expect(stdout).toMatch(/^ {2}cp2 apiserver +expires in 364 days, on \d{4}-\d\d-\d\d$/m);
    expect(stdout).not.toMatch(/cp1|kubernetes CA/);
    expect(stdout).toContain('what to do: `bootstrap certs renew --expires-within 400d --apply`\n');
  });

  test('suggests signing requests for external CAs, and repeats the options that select the cluster', () => {
    const elsewhere = ha();
    rmSync(join(elsewhere, 'pki/etcd/ca.key'));
    const args = ['certs', 'check', '--dir', elsewhere, '--expires-within', '4000d', '-o', 'json'];
    const { status, stdout } = bootstrap('/', ...args);
    expect(status).toBe(2);
    const commands = new Map(
      (JSON.parse(stdout) as { certificates: readonly { name: string; command: string }[] }).certificates.map(
        ({ name, command }) => [name, command],
      ),
    );
    const more = ` --dir ${elsewhere.slice(1)}`;
    expect(commands.get('front-proxy CA')).toBe(`bootstrap certs rotate-ca front-proxy --apply${more}`);
    expect(commands.get('etcd/server')).toBe(`bootstrap certs csr${more}`);
    // only its owner can renew it
    expect(commands.get('etcd CA')).toBe(null);
    expect(commands.get('kubernetes CA')).toBe(`bootstrap certs rotate-ca kubernetes --apply${more}`);
    expect(commands.get('apiserver')).toBe(`bootstrap certs renew --expires-within 4000d --apply${more}`);
  });

  test('rejects an invalid time', () => {
    expect(check('--expires-within', 'soon')).toMatchObject({
      status: 64,
      stderr: expect.stringContaining('--expires-within soon: not a time such as 10m, 720h or 30d'),
    });
  });
});

test.runIf(needTool('openssl'))('certs check and OpenSSL show the same expiry date', () => {
  const dir = ha();
  const { stdout } = bootstrap(dir, 'certs', 'list', '-o', 'json');
  const row = rowOf(stdout, 'apiserver') as Row & { readonly notAfter: string };
  const { stdout: printed } = spawnSync('openssl', ['x509', '-noout', '-enddate', '-in', join(dir, row.path)], {
    encoding: 'utf8',
  });
  expect(Date.parse(printed.replace('notAfter=', ''))).toBe(Date.parse(row.notAfter));
});

test('certs list shows that kube-vip reloads its certificate', () => {
  const dir = ha('--endpoint', '10.0.0.10', '--load-balancer', 'kube-vip');
  expect(rowOf(bootstrap(dir, 'certs', 'list', '-o', 'json').stdout, 'kube-vip')).toMatchObject({
    uses: [{ component: 'kube-vip' }],
    onRenewal: { kind: 'reload' },
  });
});
