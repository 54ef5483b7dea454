import { execSync, spawn, spawnSync } from 'node:child_process';
import { cpSync, existsSync, readFileSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:https';
import { join } from 'node:path';
import { describe, expect, onTestFinished, test } from 'vitest';
import { bootstrap, emptyDir, filesOf } from '../support/cli.ts';
import { type CertificateForm, companyPki, IS_CA } from '../support/company-ca.ts';
import { sign } from '../support/external-ca.ts';
import { offlineCluster } from '../support/offline-cluster.ts';
import { openssl } from '../support/pki-tools.ts';
import { listening } from '../support/probe-servers.ts';
import { needTool, withSbin } from '../support/tools.ts';

// @module-tag slow: 20 s
const PKI = 'nodes/cp1/etc/kubernetes/pki';
const ROTATE = ['certs', 'rotate-ca', 'kubernetes'];
const NEXT = [...ROTATE, '--next-phase', '--yes'];

async function company({
  root = {},
  files = {},
  spec = {},
}: {
  root?: CertificateForm;
  files?: Record<string, string[]>;
  spec?: object;
} = {}) {
  const pki = companyPki(emptyDir());
  pki.issue('root', root);
  for (const name of ['first', 'next', 'sibling']) pki.issue(name, { by: 'root' });
  pki.issue('stranger', { by: 'sibling', extensions: ['extendedKeyUsage=clientAuth'] });
  for (const [name, parts] of Object.entries({
    'ca.crt': ['first.crt', 'root.crt'],
    'ca.key': ['first.key'],
    ...files,
  }))
    if (parts.length) pki.concat(`given/${name}`, ...parts);
  const cluster = await offlineCluster(spec);
  const verifies = (...args: string[]) => spawnSync('openssl', ['verify', ...args], { cwd: cluster.dir }).status === 0;
  const fileOf = (component: string, flag: string) =>
    `nodes/cp1${new RegExp(`--${flag}=(.*)`).exec(cluster.read(`nodes/cp1/etc/kubernetes/manifests/${component}.yaml`))?.[1]}`;
  return {
    ...cluster,
    pki,
    init: (status = 0) => cluster.run(status, 'init', '--pki', pki.path('given')),
    newCa: (name: string) => [
      '--new-ca',
      `kubernetes=${pki.path(`${name}.crt`)}`,
      '--new-ca-key',
      `kubernetes=${pki.path(`${name}.key`)}`,
    ],
    /** Whether the CAs of the API server accept a client that sends its chain. */
    admits: (client: string, issuer: string) =>
      verifies(
        '-partial_chain',
        '-CAfile',
        fileOf('kube-apiserver', 'client-ca-file'),
        '-untrusted',
        pki.path(`${issuer}.crt`),
        client,
      ),
    /** Whether pods and users can verify the API server with OpenSSL, which needs the root. */
    isVerifiable() {
      writeFileSync(pki.path('user.crt'), /authority-data: (.*)/.exec(cluster.read('admin.conf'))?.[1] ?? '', 'base64');
      const trusted = [pki.path('user.crt'), fileOf('kube-controller-manager', 'root-ca-file')];
      return trusted.every((file) => verifies('-CAfile', file, `${PKI}/apiserver.crt`));
    },
    /** Signs all open requests. */
    signAll(ca: string, options: (subject: string) => string[] = () => []) {
      cluster.run(0, 'certs', 'csr');
      for (const file of filesOf(cluster.dir).filter((path) => path.endsWith('.csr'))) {
        const request = cluster.read(file);
        const subject = openssl(['req', '-noout', '-subject', '-nameopt', 'compat'], request)
          .trim()
          .replace('subject=', '');
        writeFileSync(join(cluster.dir, file.replace(/csr$/, 'crt')), sign(pki.path(ca), request, ...options(subject)));
      }
    },
  };
}

/** The PKI of an existing cluster also has a service-account key. */
const EXISTING = { files: { 'sa.key': ['stranger.key'] } };

describe.runIf(needTool('openssl'))("with a company's CA", { timeout: 120_000 }, () => {
  test('a new cluster accepts only its own clients, whatever the order of the chain', async () => {
    const { init, admits, isVerifiable, pki, run } = await company({
      files: { 'ca.crt': ['root.crt', 'first.crt'] },
      spec: { profiles: ['hardened'] },
    });
    init();
    expect([admits('pki/admin.crt', 'first'), admits(pki.path('stranger.crt'), 'sibling'), isVerifiable()]).toEqual([
      true,
      false,
      true,
    ]);
    expect(run(0, 'certs', 'check')).not.toContain('warning');
    init();
  });

  test('an existing cluster keeps its root until the user follows the advice of certs check and audit', async () => {
    const { init, admits, isVerifiable, pki, run, dir } = await company(EXISTING);
    init();
    expect(admits(pki.path('stranger.crt'), 'sibling')).toBe(true);
    expect(run(2, 'audit')).toContain('trusts CN=root');
    execSync(/`(cat .*?)`/.exec(run(0, 'certs', 'check'))?.[1] ?? 'false', { cwd: dir });
    run(0, 'render');
    expect([admits(pki.path('stranger.crt'), 'sibling'), isVerifiable()]).toEqual([false, true]);
  });

  test.each(['the next CA of its root', 'a self-signed CA'])(
    'after a rotation to %s, no chain of the root gets in',
    async (target) => {
      const { init, admits, isVerifiable, pki, run, dir, newCa, read } = await company(EXISTING);
      init();
      cpSync(join(dir, 'pki/admin.crt'), pki.path('old.crt'));
      expect(run(0, ...ROTATE)).toMatch(
        /self-signed CA will replace your own CA CN=first.*removes the issuer CN=root.*need both CAs/,
      );
      expect(run(64, ...ROTATE, '--next-phase')).toContain('--yes');
      for (let i = 0; i < 4; i++) {
        run(0, ...NEXT, ...(target.includes('next') ? newCa('next') : []));
        expect(isVerifiable()).toBe(true);
        if (!i) expect(run(76, ...NEXT, ...newCa('sibling'))).toContain('already begun');
      }
      expect(run(0, 'render')).toContain('nothing to change');
      expect([admits(pki.path('old.crt'), 'first'), admits(pki.path('stranger.crt'), 'sibling')]).toEqual([
        false,
        false,
      ]);
      expect(read(`${PKI}/ca.key`) === pki.read('next.key')).toBe(target.includes('next'));
    },
  );

  test('a root that an earlier rotation has left in the bundle is named, with a way to remove it', async () => {
    const { run, read, dir, pki, admits } = await company();
    run(0, 'init');
    writeFileSync(join(dir, 'pki/ca-bundle.crt'), pki.read('root.crt') + read('pki/ca.crt'));
    execSync(/trusts CN=root.*?`(.*?)`/.exec(run(0, 'certs', 'check'))?.[1] ?? 'false', { cwd: dir });
    run(0, 'render');
    expect(admits(pki.path('stranger.crt'), 'sibling')).toBe(false);
  });

  test('a chain with a gap is rejected, because its root would be trusted', async () => {
    const { init, pki } = await company();
    pki.issue('given/ca', { by: 'first', subject: '/CN=issuing' });
    pki.concat('given/ca.crt', 'given/ca.crt', 'root.crt');
    expect(init(1)).toContain('contains CN=root, but not CN=first');
  });

  test('a rotation to an external CA waits for its certificates, and then removes the key from the nodes', async () => {
    const { dir, init, pki, run, json, signAll } = await company();
    init();
    expect(run(0, ...NEXT, '--new-ca', `kubernetes=${pki.concat('chain.crt', 'root.crt', 'next.crt')}`)).toContain(
      'has no key here',
    );
    expect(run(0, ...NEXT)).toContain('certs csr');
    signAll('next');
    run(0, 'certs', 'import', 'csr');
    run(0, 'render');
    const { rotation, steps } = json(...NEXT);
    expect(rotation.phase).toBe('issue');
    expect(steps[0]).toMatchObject({ action: 'deliver', targets: ['cp1'] });
    expect(readFileSync(join(dir, 'nodes/.delivery/cp1.json'), 'utf8')).not.toContain('/pki/ca.key');
  });

  test('init, --new-ca, certs import and certs check give the same reason for an unusable CA', async () => {
    const { init, pki, run, dir, newCa } = await company();
    const limited = { by: 'root', extensions: [IS_CA, 'extendedKeyUsage=serverAuth'], days: 2000 };
    pki.issue('bad/ca', { ...limited, subject: '/CN=bad' });
    const renewed = pki.issue('renewed', { ...limited, key: 'first', subject: '/CN=first' });
    const reason = 'is not valid for clientAuth';
    expect(run(1, 'init', '--pki', pki.path('bad'))).toContain(reason);
    init();
    expect(run(64, ...ROTATE, ...newCa('bad/ca'))).toContain(reason);
    expect(run(1, 'certs', 'import', renewed)).toContain(reason);
    expect(run(76, ...ROTATE, ...newCa('root'))).toContain('would stay valid');
    cpSync(renewed, join(dir, 'pki/ca.crt'));
    expect(run(2, 'certs', 'check')).toContain(reason);
    run(0, 'render');
  });

  test('a longer certificate for the same key renews the CA, also after it has expired', async () => {
    const { init, pki, run, read, dir, isVerifiable } = await company(EXISTING);
    init();
    const same = { by: 'root', key: 'first', subject: '/CN=first' };
    const longer = pki.issue('longer', { ...same, days: 1800 });
    expect(run(76, ...ROTATE, '--new-ca', `kubernetes=${longer}`)).toContain('certs import');
    expect(run(1, 'certs', 'import', pki.issue('renamed', { ...same, subject: '/CN=other', days: 1800 }))).toContain(
      'another subject',
    );
    expect(run(1, 'certs', 'import', pki.path('next.crt'))).toContain('--new-ca');
    cpSync(pki.issue('expired', { ...same, days: 0 }), join(dir, 'pki/ca.crt'));
    writeFileSync(join(dir, 'pki/ca-bundle.crt'), pki.read('expired.crt', 'root.crt'));
    expect(run(2, 'certs', 'check')).toContain('certs import');
    run(0, 'certs', 'import', longer);
    run(0, 'render');
    expect(read(`${PKI}/ca-bundle.crt`) + read(`${PKI}/ca.key`)).toBe(pki.read('longer.crt', 'root.crt', 'first.key'));
    expect(isVerifiable()).toBe(true);
    expect(run(0, 'certs', 'import', longer)).toContain('nothing to import');
    expect(run(1, 'certs', 'import', pki.path('first.crt'))).toContain('the current one is valid until');
  });

  test('a rotation to the same key, which an earlier version has begun, keeps that key', async () => {
    const { init, pki, run, read, dir } = await company();
    init();
    run(0, ...ROTATE, '--new-ca', `kubernetes=${pki.path('next.crt')}`);
    cpSync(
      pki.issue('longer', { by: 'root', key: 'first', subject: '/CN=first', days: 1800 }),
      join(dir, 'pki/rotation/new/ca.crt'),
    );
    for (let i = 0; i < 4; i++) run(0, ...NEXT);
    expect(existsSync(join(dir, 'pki/rotation.json'))).toBe(false);
    expect(read('pki/ca.crt') + read('pki/ca.key') + read(`${PKI}/ca.key`)).toBe(
      pki.read('longer.crt', 'first.key', 'first.key'),
    );
  });

  test.each([{}, EXISTING])(
    'certs check reports a root that expires soon, and certs import replaces it: %j',
    async (cluster) => {
      const { init, pki, run } = await company({ ...cluster, root: { days: 10 } });
      init();
      expect(run(2, 'certs', 'check')).toMatch(/expires in 9 days/);
      run(0, 'certs', 'import', pki.issue('longer', { key: 'root', subject: '/CN=root' }));
      run(0, 'certs', 'check');
    },
  );

  test('certs import takes what Kubernetes accepts, and names a way forward for other files', async () => {
    const { init, pki, run, signAll, dir } = await company({ files: { 'ca.crt': ['root.crt'], 'ca.key': [] } });
    init(1);
    signAll('first');
    expect(run(1, 'certs', 'import', 'csr')).toMatch(/but by CN=first.*init --pki/);
    signAll('root', () => ['-sha1']);
    expect(run(1, 'certs', 'import', 'csr')).toContain('SHA-1');
    signAll('root', (subject) => ['-subj', `/O=system:masters${subject}`]);
    expect(run(1, 'certs', 'import', 'csr')).toContain('has the subject O=system:masters');
    writeFileSync(
      pki.path('more.ext'),
      'keyUsage=digitalSignature,keyAgreement\nextendedKeyUsage=serverAuth,clientAuth',
    );
    signAll('root', (subject) => ['-subj', `${subject}/OU=IT/C=DE`, '-extfile', pki.path('more.ext')]);
    for (const form of ['PEM', 'DER']) {
      openssl([
        'crl2pkcs7',
        '-nocrl',
        '-certfile',
        join(dir, 'csr/admin.crt'),
        '-outform',
        form,
        '-out',
        join(dir, 'FILE'),
      ]);
      execSync(/openssl .*\.pem/.exec(run(1, 'certs', 'import', 'FILE'))?.[0] ?? 'false', { cwd: dir });
      run(0, 'certs', 'import', 'FILE.pem');
    }
    expect(run(0, 'certs', 'import', 'csr') + run(0, 'init')).not.toMatch(/warning: (csr|pki)/);
  });

  test.runIf(needTool('haproxy'))('HAProxy verifies the API servers without the root', async () => {
    const { pki } = await company({ files: { 'ca.crt': ['first.crt'] } });
    const dir = emptyDir();
    const { status, stdout, stderr } = bootstrap(
      dir,
      'init',
      '--node',
      'cp1=192.0.2.11',
      '--load-balancer',
      'local',
      '--pki',
      pki.path('given'),
    );
    expect([status, stdout + stderr]).toEqual([0, expect.stringContaining('Python')]);
    const [cert, key] = ['crt', 'key'].map((ending) => readFileSync(join(dir, `${PKI}/apiserver.${ending}`)));
    const reach = await listening(createServer({ cert, key }, (_, answer) => answer.end()));
    const server = `server cp1 127.0.0.1:${'port' in reach && reach.port} check check-ssl verify required ca-file nodes/cp1/etc/kubernetes/haproxy/ca-bundle.crt`;
    writeFileSync(
      join(dir, 'check.cfg'),
      `listen api\n bind ${dir}/socket\n option httpchk\n option log-health-checks\n ${server} inter 30s\n`,
    );
    const haproxy = spawn('haproxy', ['-db', '-f', 'check.cfg'], { cwd: dir, env: withSbin() });
    onTestFinished(() => void haproxy.kill('SIGKILL'));
    let log = '';
    for await (const part of haproxy.stderr) {
      log += part;
      if (/Health check.*\n/.test(log)) break;
    }
    expect(log).toContain('Layer7 check passed');
  });
});
