import { execSync } from 'node:child_process';
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { workspaceFor } from '../../../src/cli/workspace.ts';
import { sourceOnDisk } from '../../../src/output/script/workflow/source.ts';
import { reportsIn } from '../../output/script/copies.ts';
import { emptyDir, filesOf, snapshot } from '../../support/cli.ts';
import { companyPki } from '../../support/company-ca.ts';
import { checkCopy } from '../../support/delivery.ts';
import { offlineCluster } from '../../support/offline-cluster.ts';
import { needTool } from '../../support/tools.ts';

const PKI = '/etc/kubernetes/pki';
const withOpenSsl = test.runIf(needTool('openssl'));
const NEXT = ['--next-phase', '--yes'];
const rotate = (ca: string) => ['certs', 'rotate-ca', ca, ...NEXT];

async function initialized(spec: object = {}) {
  const cluster = await offlineCluster(spec);
  cluster.run(0, 'init');
  const original = JSON.parse(cluster.read('cluster.yaml'));
  /** Replaces the earlier edits. @returns the output of `render` */
  const edit = (flags: object, more: object = {}) => {
    const { apiServer } = original.spec;
    const extraArgs = { ...apiServer.extraArgs, ...flags };
    const edited = { ...original.spec, apiServer: { ...apiServer, extraArgs }, ...more };
    writeFileSync(join(cluster.dir, 'cluster.yaml'), JSON.stringify({ ...original, spec: edited }));
    return cluster.run(0, 'render');
  };
  return { ...cluster, edit, company: companyPki(cluster.dir) };
}

describe('a rotation', () => {
  test('does not start while a flag has only the signing CA, and starts after the advice', async () => {
    const { edit, run, read, dir } = await initialized();
    expect(edit({ 'client-ca-file': `${PKI}/ca.crt` })).toMatch(/warning: \S+ \S+client-ca-file/);
    const before = snapshot(dir);
    const advised = /write (\S+) instead/.exec(run(76, ...rotate('all'), '--accept-losses'))?.[1];
    run(76, 'certs', 'rotate-ca', 'kubernetes');
    expect(snapshot(dir)).toEqual(before);

    expect(edit({ 'client-ca-file': advised })).not.toMatch(/warning: \S+ \S+client-ca-file/);
    run(0, ...rotate('all'));
    expect(read(`nodes/cp1${advised}`).match(/BEGIN/g)).toHaveLength(2);
  });

  test('of a different CA starts, and one that is in progress finishes', async () => {
    const { edit, run, dir } = await initialized();
    edit({ 'client-ca-file': `${PKI}/ca.crt` });
    run(0, ...rotate('etcd'));

    edit({ 'etcd-cafile': `${PKI}/etcd/ca.crt` });
    expect(run(0, ...rotate('etcd'))).toContain('--etcd-cafile');
    run(0, ...rotate('etcd'));
    run(0, ...rotate('etcd'));
    expect(existsSync(join(dir, 'pki/rotation.json'))).toBe(false);
  });

  withOpenSsl("stops for a user's file that has the cluster CA, but not for a separate PKI", async () => {
    const { edit, run, read, company } = await initialized();
    company.issue('company');
    const withFile = (content: string) =>
      edit({ 'kubelet-certificate-authority': `${PKI}/own.crt` }, { files: [{ path: `${PKI}/own.crt`, content }] });
    const prepare = ['certs', 'rotate-ca', 'kubernetes'];

    withFile(read('company.crt'));
    run(0, ...prepare);
    withFile(read('company.crt') + read('pki/ca.crt'));
    expect(run(76, ...prepare)).toContain('pki/ca-bundle.crt of the cluster directory');
    run(0, ...prepare, '--accept-losses');
    run(0, ...prepare, '--rollback', ...NEXT);

    // the advice
    company.concat('pki/ca-bundle.crt', 'pki/ca.crt', 'company.crt');
    edit({});
    for (let i = 0; i < 4; i++) run(0, ...rotate('kubernetes'));
    expect(read(`nodes/cp1${PKI}/ca-bundle.crt`)).toBe(read('company.crt') + read('pki/ca.crt'));
  });

  withOpenSsl(
    'does not start if the API would never publish the new front-proxy CA, and names the other CAs',
    async () => {
      const { edit, run, read, company } = await initialized();
      company.issue('company');
      const files = [{ path: `${PKI}/own.crt`, content: read('company.crt') }];
      edit({ 'requestheader-client-ca-file': `${PKI}/own.crt` }, { files });

      const error = run(76, ...rotate('all'));
      expect(error).toContain('also accepts their client certificates');
      run(0, ...rotate(/certs rotate-ca (\S+)`/.exec(error)?.[1] ?? ''));
      expect(JSON.parse(read('pki/rotation.json')).subjects).toEqual(['kubernetes', 'etcd']);
    },
  );

  test.each([
    [['certs', 'rotate-ca', 'kubernetes'], 'client-ca-file'],
    [['certs', 'rotate-sa-key'], 'service-account-signing-key-file'],
  ])('(%s) with an own file needs --accept-losses only to start', async (command, flag) => {
    const { edit, run, read } = await initialized();
    const content = read(flag === 'client-ca-file' ? 'pki/ca.crt' : 'pki/sa.key');
    edit({ [flag]: `${PKI}/own.pem` }, { files: [{ path: `${PKI}/own.pem`, content }] });

    const advised = /start with (.*?),/.exec(run(76, ...command, ...NEXT))?.[1] ?? '';
    run(0, ...command, ...NEXT, ...advised.split(' '));
    run(0, ...command, ...NEXT);
    expect(JSON.parse(read('pki/rotation.json')).records).toHaveLength(3);
  });

  test('checks the settings of a pool, and lists the pools in its steps', async () => {
    const { edit, run } = await initialized();
    const pool = (clientCAFile: string) => ({
      nodeGroups: { gpu: { kubelet: { config: { authentication: { x509: { clientCAFile } } } } } },
    });
    edit({}, pool('/etc/ssl/cluster.crt'));
    for (const [status, ...command] of [[0, 'config', 'validate'] as const, [76, ...rotate('kubernetes')] as const])
      expect(run(status, ...command)).toContain('spec.nodeGroups.gpu.kubelet.config.authentication.x509.clientCAFile');

    // on the workers of a pool, this file is the bundle
    edit({}, pool(`${PKI}/ca.crt`));
    expect(run(0, ...rotate('kubernetes'))).toMatch(/pool gpu: .* twice.*Replace the workers of the pool gpu/);
    expect(run(0, ...rotate('kubernetes'))).toContain('nodes replace --group gpu');
  });

  test('checks your own templates', async () => {
    const { run, dir } = await initialized();
    mkdirSync(join(dir, 'templates/kubelet'), { recursive: true });
    const builtin = readFileSync(new URL('../../../templates/kubelet/config.yaml.hbs', import.meta.url), 'utf8');
    writeFileSync(join(dir, 'templates/kubelet/config.yaml.hbs'), builtin.replace('ca-bundle.crt', 'ca.crt'));
    expect(run(76, 'certs', 'rotate-ca', 'kubernetes')).toMatch(/config\.yaml\.hbs:9:.*write \S+ca-bundle\.crt/);
  });
});

test('render warns of audiences that running pods lack, unless an old one stays', async () => {
  const { edit } = await initialized();
  expect(edit({ 'api-audiences': 'sts' })).toMatch(/api-audiences: cp1 would reject the tokens of all running pods/);
  expect(edit({ 'api-audiences': 'vault,sts' })).not.toContain('would reject');
  expect(edit({ 'api-audiences': 'vault' })).not.toContain('would reject');
  expect(edit({})).toContain('would reject');
});

withOpenSsl(
  'a new SNI certificate for the endpoint is a harmful change, unless the cluster trusts its CA',
  async () => {
    const { edit, company, dir, read } = await initialized();
    const installed = filesOf(join(dir, 'nodes/cp1')).map((path) => `file ${btoa(read(`nodes/cp1/${path}`))} /${path}`);
    const workspace = workspaceFor({ dir });
    const checkRecipe = () =>
      checkCopy({ warn() {}, note() {} } as never, {
        ...{ workspace, source: sourceOnDisk(workspace), kubeconfig: join(dir, 'super-admin.conf'), chosen: ['cp1'] },
        reports: reportsIn([...installed, 'pod 0', 'end cp1 0'].join('\n')),
      });
    company.issue('root');
    company.issue('public', { by: 'root', extensions: ['subjectAltName=DNS:localhost'] });
    const files = [{ path: `${PKI}/public.pem`, content: company.read('public.crt', 'public.key') }];
    const sni = (names: string) =>
      edit({ 'tls-sni-cert-key': `${PKI}/public.pem,${PKI}/public.pem${names}` }, { files });

    expect(sni('')).toContain(`cp1 would serve ${PKI}/public.pem for localhost`);
    await expect(checkRecipe()).rejects.toThrow('would serve');
    expect(sni(':public.example.com')).not.toContain('would serve');
    await checkRecipe();
    company.concat('pki/ca-bundle.crt', 'pki/ca.crt', 'root.crt');
    expect(sni('')).not.toContain('would serve');
  },
);

withOpenSsl('certs check covers the certificates in the files of nodes and pools', async () => {
  const { edit, run, company } = await initialized();
  company.issue('root');
  company.issue('expired-root', { days: 0 });
  company.issue('short', { by: 'root', days: 20, extensions: ['subjectAltName=DNS:a.example.com'] });
  company.issue('expired', { by: 'root', days: 0, extensions: ['extendedKeyUsage=clientAuth'] });
  const files = [
    { path: '/etc/web.pem', content: company.read('short.key', 'short.crt', 'root.crt') },
    { path: '/etc/cas.crt', content: company.read('expired-root.crt', 'root.crt') },
  ];

  edit({}, { files });
  expect(run(0, 'certs', 'check')).toContain('(/etc/web.pem)');
  const due = run(2, 'certs', 'check', '--expires-within', '30d');
  expect(due).toMatch(/\/etc\/web\.pem expires in .*spec\.files\[0]/);
  expect(due).not.toContain('cas.crt');

  const content = `client-certificate-data: ${btoa(company.read('expired.crt'))}\n`;
  edit({}, { nodeGroups: { gpu: { files: [{ path: '/etc/hook.conf', content }] } } });
  expect(run(2, 'certs', 'check')).toContain('/etc/hook.conf expired');
});

describe.runIf(needTool('openssl'))("a company's CA", () => {
  async function company() {
    const pki = companyPki(emptyDir());
    pki.issue('root');
    pki.issue('first', { by: 'root' });
    return { ...(await offlineCluster()), pki };
  }

  test('that is reissued with a shorter life is imported, and such an issuer is an error', async () => {
    const { pki, run, read } = await company();
    pki.concat('given/ca.crt', 'first.crt', 'root.crt');
    pki.concat('given/ca.key', 'first.key');
    run(0, 'init', '--pki', pki.path('given'));
    // certificates have whole seconds
    await new Promise((resolve) => setTimeout(resolve, 1000));
    pki.issue('short', { by: 'root', key: 'first', subject: '/CN=first', days: 200 });
    pki.issue('short-root', { key: 'root', subject: '/CN=root', days: 300 });

    const all = pki.concat('all.crt', 'first.crt', 'short.crt', 'root.crt');
    expect(run(0, 'certs', 'import', all)).toContain('imported a new certificate of the CA kubernetes');
    expect(run(0, 'certs', 'import', all)).toContain('nothing to import');
    run(0, 'render');
    expect(read(`nodes/w1${PKI}/ca-bundle.crt`)).toBe(pki.read('short.crt'));
    expect(run(1, 'certs', 'import', pki.concat('chain.crt', 'short.crt', 'short-root.crt'))).toContain('CN=root');
  });

  test.each([
    ['cert-manager', { 'tls.crt': 'first.crt', 'tls.key': 'first.key', 'ca.crt': 'root.crt' }],
    ['cfssl', { 'k8s.pem': 'first.crt', 'k8s-key.pem': 'first.key', 'ca.pem': 'root.crt', 'ca-key.pem': 'root.key' }],
  ])('with the file names of %s is imported after the advice', async (tool, files) => {
    const { pki, run, read, dir } = await company();
    for (const [name, from] of Object.entries(files)) pki.concat(`given/${name}`, from);

    const error = run(1, 'init', '--pki', pki.path('given'));
    expect(error).toContain(`has the file names of ${tool}`);
    expect(existsSync(join(dir, 'pki'))).toBe(false);

    const [, command = '', converted = ''] = /run `(.*)`, and pass --pki (\S+)/.exec(error) ?? [];
    execSync(command);
    run(0, 'init', '--pki', converted);
    expect(read('pki/ca.crt') + read('pki/ca-chain.crt')).toBe(pki.read('first.crt', 'root.crt'));
  });
});
