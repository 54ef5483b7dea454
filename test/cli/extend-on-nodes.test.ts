import { execSync } from 'node:child_process';
import { X509Certificate } from 'node:crypto';
import { cpSync, existsSync, readFileSync, renameSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, onTestFinished, test, vi } from 'vitest';
import { makeNodeFiles } from '../../src/node-files/node-files.ts';
import { isSameOrExtended } from '../../src/pki/checks/newer.ts';
import { JOURNAL } from '../../src/pki/rotation/journal.ts';
import { readCertificate } from '../../src/pki/x509/certificate.ts';
import { bootstrapHere, emptyDir, snapshot } from '../support/cli.ts';
import { runExtension } from '../support/extension.ts';
import { apply, type Box, facts, file, makeBox, program } from '../support/node-box.ts';
import { offlineCluster } from '../support/offline-cluster.ts';
import { needTool } from '../support/tools.ts';

const PKI = '/etc/kubernetes/pki';
const DAY = 86_400_000;
const ON = { pki: { extendOnNodes: true } };

async function cluster(more: object = ON) {
  const made = await offlineCluster(more);
  const printed = made.run(0, 'init');
  const set = (spec: object) => {
    const document = JSON.parse(made.read('cluster.yaml'));
    writeFileSync(join(made.dir, 'cluster.yaml'), JSON.stringify({ ...document, spec: { ...document.spec, ...spec } }));
  };
  return { ...made, printed, set };
}

/** Runs a command on a later day. */
async function later(days: number, dir: string, ...args: readonly string[]) {
  vi.useFakeTimers({ toFake: ['Date'], now: Date.now() + days * DAY });
  return bootstrapHere(dir, ...args).finally(() => vi.useRealTimers());
}

describe('spec.pki.extendOnNodes', { timeout: 180_000 }, () => {
  test('`init` gives the date and both ways to renew; without the field, nodes have no timer and no other keys', async () => {
    const { dir, printed, read } = await cluster({});
    expect(printed).toMatch(
      /Certificates expire on \S+: run `bootstrap certs renew --apply` .*spec\.pki\.extendOnNodes/,
    );
    expect(Object.keys(snapshot(join(dir, 'nodes/cp1'))).filter((path) => /extend|ca\.key/.test(path))).toEqual([
      'etc/kubernetes/pki/ca.key',
    ]);
    expect(new X509Certificate(read('pki/nodes/cp1/apiserver.crt')).raw.includes('extended')).toBe(false);
  });

  test('turning it on changes no manifest and no worker, and turning it off removes the keys', async () => {
    const { dir, run, set } = await cluster({});
    const unchanged = () => ['nodes/w1', 'nodes/cp1/etc/kubernetes/manifests'].map((path) => snapshot(join(dir, path)));
    const hasKeys = () =>
      ['etcd/ca.key', 'front-proxy-ca.key'].map((name) => existsSync(join(dir, 'nodes/cp1', PKI, name)));
    const before = unchanged();

    set(ON);
    expect(run(0, 'user-data')).toContain('including the keys of all CAs');
    expect([unchanged(), hasKeys()]).toEqual([before, [true, true]]);
    set({ pki: { extendOnNodes: false } });
    run(0, 'render');
    expect([unchanged(), hasKeys()]).toEqual([before, [false, false]]);
  });

  test('after a year, no machine must be replaced, unless it has booted without the field', async () => {
    const undelivered = async (dir: string) =>
      JSON.parse((await later(400, dir, 'user-data', '-o', 'json')).stdout).undelivered.map(
        ({ node }: { node: string }) => node,
      );

    const fromStart = await cluster();
    fromStart.run(0, 'user-data');
    const { certificates } = JSON.parse((await later(400, fromStart.dir, 'certs', 'check', '-o', 'json')).stdout);
    expect(certificates.filter(({ node }: { node: string }) => node === 'cp1')).toEqual([]);
    expect(await undelivered(fromStart.dir)).toEqual([]);
    expect(await later(400, fromStart.dir, 'certs', 'check')).toMatchObject({ status: 0 });

    const added = await cluster({});
    added.run(0, 'user-data');
    added.set(ON);
    added.run(0, 'user-data');
    expect(await undelivered(added.dir)).toEqual(['cp1']);
    expect(await later(400, added.dir, 'certs', 'check')).toMatchObject({ status: 2 });
  });

  describe('turned on during a rotation without SSH', () => {
    const NEXT = ['certs', 'rotate-ca', 'etcd', '--next-phase', '--yes'];

    async function turnedOnAfter(phases: number) {
      const made = await cluster({});
      made.run(0, 'user-data');
      for (let done = 0; done < phases; done++) made.run(0, ...NEXT);
      made.set(ON);
      made.run(0, 'render');
      return made;
    }

    test('the rotation continues, and delivers the timer with its next phase', async () => {
      const { dir, run } = await turnedOnAfter(1);
      for (let left = 3; left > 0; left--) run(0, ...NEXT);
      expect(existsSync(join(dir, 'pki', JOURNAL))).toBe(false);
      expect(readFileSync(join(dir, 'nodes/.delivery/cp1.json'), 'utf8')).toContain('bootstrap-extend.timer');
    });

    test('`certs check` still reports the node without a timer after a rollback of the phase', async () => {
      const { dir, run } = await turnedOnAfter(2);
      run(0, ...NEXT, '--rollback');
      const { undelivered } = JSON.parse((await later(400, dir, 'certs', 'check', '-o', 'json')).stdout);
      expect(undelivered[0]).toMatchObject({ node: 'cp1', state: 'expired' });
      expect(undelivered[0].certificates).toContain('etcd/peer');
    });
  });

  test('the review says that nodes get the keys, and user-data stops without OpenSSL 3', async () => {
    const { dir, run, set } = await cluster({});
    execSync('git init -q && git add -A && git -c user.name=a -c user.email=a@example.com commit -qm a', { cwd: dir });
    expect(run(0, 'user-data', '--node', 'cp1', '--readable', '--out', '-')).not.toContain('openssl version');
    set(ON);
    expect(run(2, 'plan', '--base', 'HEAD')).toContain(
      'installs the keys of the etcd CA and the front-proxy CA on cp1',
    );
    expect(run(0, 'user-data', '--node', 'cp1', '--readable', '--out', '-')).toMatch(
      /openssl version.*\|\| fail_unchanged/,
    );
  });

  test('is rejected for an external CA, and no CA becomes external while it is on', async () => {
    const { dir, run, set } = await cluster();
    const out = emptyDir();
    const reason = 'spec.pki.extendOnNodes needs the key of the etcd CA';
    expect(run(1, 'certs', 'export', 'etcd', '--out', out, '--remove-key', '--yes')).toContain(reason);
    expect(existsSync(join(dir, 'pki/etcd/ca.key'))).toBe(true);

    const other = await cluster({});
    const newCa = `etcd=${join(other.dir, 'pki/etcd/ca.crt')}`;
    expect(run(64, 'certs', 'rotate-ca', 'etcd', '--new-ca', newCa, '--next-phase', '--yes')).toContain(reason);

    set({ pki: { extendOnNodes: false } });
    run(0, 'certs', 'export', 'etcd', '--out', out, '--remove-key', '--yes');
    set(ON);
    expect(run(1, 'render')).toContain(reason);
  });

  test('is rejected if a kubelet would not reload its serving certificate; `init` says when those of workers expire', async () => {
    const kubelet = { serverCertificates: true };
    const { printed, run, set } = await cluster({ ...ON, kubelet });
    expect(printed).toMatch(/serving certificates of workers expire on \d{4}-.*certs renew/s);
    set({ kubelet: { ...kubelet, config: { featureGates: { ReloadKubeletServerCertificateFile: false } } } });
    expect(run(65, 'config', 'validate')).toContain(`kubelet reads ${PKI}/kubelet/server.crt only at startup`);
  });

  test.for([
    ['a flag', { extraArgs: { 'peer-ca-file': `${PKI}/apiserver.crt` } }],
    ['a mounted file', { extraVolumes: [{ name: 'own', hostPath: `${PKI}/apiserver.crt`, mountPath: '/own.crt' }] }],
  ] as const)('is rejected if a process would need a restart because of %s', async ([, apiServer]) => {
    const { run } = await offlineCluster({ ...ON, apiServer });
    expect(run(65, 'config', 'validate')).toContain(`kube-apiserver reads ${PKI}/apiserver.crt only at startup`);
  });
});

describe.runIf(needTool('openssl') && process.platform === 'linux')(
  'the script on a node',
  { timeout: 120_000 },
  () => {
    /** A machine with the files of cp1. @param only the certificates that its service extends, to save time */
    async function machine(spec: object = ON, only = /etcd\/peer\.crt/) {
      const { dir } = await cluster(spec);
      const box = makeBox();
      onTestFinished(() => box.remove());
      cpSync(join(dir, 'nodes/cp1'), box.root, { recursive: true });

      const service = '/etc/systemd/system/bootstrap-extend.service';
      box.write(
        service,
        box.read(service).replace(/\S+\.(crt|conf)\b/g, (path) => (only.test(path) ? path : '')),
      );
      const certificate = (name = 'etcd/peer') => new X509Certificate(box.read(`${PKI}/${name}.crt`));
      const daysLeft = (name?: string) => Math.round((Date.parse(certificate(name).validTo) - Date.now()) / DAY);
      return { dir, box, certificate, daysLeft, extend: (days: number, env = {}) => runExtension(box.root, days, env) };
    }

    test('accepts a CA with a name constraint that Kubernetes ignores, and reports another CA at once', async () => {
      const { box, extend, daysLeft } = await machine();
      const cwd = box.at(`${PKI}/etcd`);
      const id = /(\w\w:)+\w\w/.exec(
        String(execSync('openssl x509 -in ca.crt -noout -ext subjectKeyIdentifier', { cwd })),
      )?.[0];
      box.write('/ext', `subjectKeyIdentifier=${id}\nnameConstraints=permitted;dirName:n\n[n]\nO=Example\n`);
      execSync(`openssl x509 -in ca.crt -key ca.key -days 3000 -extfile ${box.at('/ext')} -out new`, { cwd });
      renameSync(join(cwd, 'new'), join(cwd, 'ca.crt'));
      expect([extend(351).status, daysLeft()]).toEqual([0, 351 + 365]);

      for (const name of ['ca.crt', 'ca.key']) cpSync(box.at(`${PKI}/${name}`), join(cwd, name));
      expect(extend(0)).toMatchObject({ status: 1, stderr: expect.stringContaining('was not issued by') });
    });

    test('extends all certificates once their renewal is overdue, and keeps key, names, issuer and start', async () => {
      const { dir, box, extend } = await machine({ ...ON, leastPrivilege: true }, /./);
      const etc = () => snapshot(box.at('/etc/kubernetes'));
      const before = etc();
      expect([extend(349).status, etc()]).toEqual([0, before]);

      expect(extend(351)).toMatchObject({ status: 0 });
      const changed = Object.keys(before).filter(
        (path) => JSON.stringify(etc()[path]) !== JSON.stringify(before[path]),
      );
      const leaves = Object.keys(before).filter((path) => /(?<!ca|bundle)\.crt$|^admin\.conf$/.test(path));
      expect(changed).toEqual(leaves);

      const cas = ['ca', 'etcd/ca', 'front-proxy-ca'].map(
        (name) => new X509Certificate(box.read(`${PKI}/${name}.crt`)),
      );
      const factsAt = (path: string) => {
        const text = readFileSync(path, 'utf8');
        const embedded = /client-certificate-data: "?([\w+/=]+)/.exec(text)?.[1];
        const leaf = new X509Certificate(embedded ? atob(embedded) : text);
        const { subject, subjectAltName, keyUsage, validFrom, publicKey } = leaf;
        const issuer = cas.findIndex((ca) => leaf.checkIssued(ca) && leaf.verify(ca.publicKey));
        const kept = [subject, subjectAltName, keyUsage, validFrom, issuer, publicKey.export({ format: 'jwk' })];
        return {
          kept: [...kept, statSync(path).mode],
          days: Math.round((Date.parse(leaf.validTo) - Date.now()) / DAY),
        };
      };
      for (const path of leaves) {
        const { kept } = factsAt(join(dir, 'nodes/cp1/etc/kubernetes', path));
        expect(factsAt(box.at(`/etc/kubernetes/${path}`)), path).toEqual({ kept, days: 351 + 365 });
      }
      expect(box.read('/etc/kubernetes/etcd/peer.crt')).toBe(box.read(`${PKI}/etcd/peer.crt`));
    });

    test.for(['ECDSA-P384', 'RSA-2048'])(
      'with %s, no clock shortens a certificate or lets it outlast its CA',
      async (algorithm) => {
        const { extend, daysLeft, certificate } = await machine({
          pki: { ...ON.pki, algorithm, caValidity: '876000h' },
        });
        const { validFrom } = certificate();
        const leftAfter = (days: number) => [extend(days).status, daysLeft()];
        expect([-20_000, 800, 0, 36_400, 50_000].map(leftAfter)).toEqual(
          [365, 1165, 1165, 36_500, 36_500].map((days) => [0, days]),
        );
        expect([certificate().validFrom, certificate().validTo]).toEqual([validFrom, certificate('etcd/ca').validTo]);
      },
    );

    test('changes nothing while a command has locked the node', async () => {
      const { box, extend, daysLeft } = await machine();
      const agent = box.agent();
      await agent.lock('bootstrap apply by ann@desk (process 1)');
      expect([extend(360).stderr, daysLeft()]).toEqual([expect.stringContaining('the node is being changed'), 365]);
      await agent.unlock();
      expect([extend(360).status, daysLeft()]).toEqual([0, 725]);
    });

    test('a certificate that is extended while the node is read is not reported as drift', async () => {
      const { box, extend } = await machine();
      const path = `${PKI}/etcd/peer.crt`;
      await apply(box.agent(), makeNodeFiles('cp1', [], [file(path, box.read(path))]));
      extend(360);
      // the record appears only when the files are read
      const record = box.state('extended');
      renameSync(record, `${record}.later`);
      program(join(box.dir, 'bin/sha256sum'), `mv '${record}.later' '${record}'; PATH=\${PATH#*:} exec sha256sum "$@"`);
      expect((await facts(box.agent())).extended).toEqual([path]);
    });

    test('does not overwrite a certificate that was delivered while it signed the old one', async () => {
      const { box, extend } = await machine();
      program(join(box.dir, 'bin/sync'), `echo delivered >'${box.at(`${PKI}/etcd/peer.crt`)}'`);
      extend(360, { PATH: `${box.dir}/bin:${process.env['PATH']}` });
      expect(box.read(`${PKI}/etcd/peer.crt`)).toBe('delivered\n');
    });

    test.for([
      ['the CA of another phase', ['etcd/ca.crt', 'etcd/ca.key'], 360, 'was not issued by'],
      ['a key of another CA', ['etcd/ca.key'], 0, 'cannot be signed with'],
      ['a key of another certificate', ['etcd/peer.key'], 360, 'does not match its key'],
    ] as const)('with %s, it keeps the certificate and records the error', async ([, names, days, error]) => {
      const { box, extend, daysLeft } = await machine();
      const other = await cluster();
      const original = names.map((name) => box.read(`${PKI}/${name}`));
      for (const name of names) box.write(`${PKI}/${name}`, other.read(`nodes/cp1${PKI}/${name}`));
      expect([extend(days).status, daysLeft()]).toEqual([1, 365]);
      expect((await facts(box.agent())).extension?.problem).toContain(error);

      for (const [i, name] of names.entries()) box.write(`${PKI}/${name}`, original[i] ?? '');
      expect(extend(days)).toMatchObject({ status: 0 });
      expect((await facts(box.agent())).extension?.problem).toBe('');
    });

    test('a first revision signs only once before the kubelet starts, and no later run is skipped', async () => {
      const { dir, box, extend, daysLeft } = await machine();
      const timer = '/etc/systemd/system/bootstrap-extend.timer';
      const revision = makeNodeFiles('cp1', [], [file(timer, box.read(timer))]);
      rmSync(box.at(timer));
      // a killed call has left this, which must not replace the test
      box.write('/run/bootstrap-extension-tried', '');

      // on a node, the new timer starts the service again just before the kubelet, which waits for it
      const service = `sh ${box.at('/etc/kubernetes/extend-certificates.sh')} extend 1 1 pki/etcd/ca.key pki/etcd/peer.crt`;
      const systemctl = join(box.dir, 'bin/systemctl');
      renameSync(systemctl, `${systemctl}-recorder`);
      const runs = `case "$*" in start*extend* | restart*kubelet*) echo "$1" >>${box.at('/log')}; ${service} || exit ;; esac`;
      program(systemctl, `${runs}\nexec ${systemctl}-recorder "$@"`);
      const openssl = String(execSync('command -v openssl')).trim();
      program(join(box.dir, 'bin/openssl'), `[ "$1" != ca ] || echo signs >>${box.at('/log')}\nexec ${openssl} "$@"`);

      await apply(box.agent(), revision, 'start');
      expect(box.read('/log')).toBe('start\nsigns\nrestart\n');

      // a running kubelet is not restarted for a new timer
      await apply(box.agent(), makeNodeFiles('cp1', [], []));
      cpSync(join(dir, 'nodes/cp1'), box.root, { recursive: true });
      rmSync(box.at(timer));
      await apply(box.agent(), revision);
      expect([extend(351).status, daysLeft()]).toEqual([0, 351 + 365]);
    });

    const extensionFiles = (box: Box) =>
      Object.keys(snapshot(box.at('/etc'))).filter((each) => /extend|(etcd\/|-)ca\.key/.test(each));

    test('a revision with other certificates removes the timer and the keys, also if a delivery script has installed them', async () => {
      const { box } = await machine();
      const path = `${PKI}/apiserver.crt`;
      await apply(box.agent(), makeNodeFiles('cp1', [], [file(path, box.read(path))]));
      expect(extensionFiles(box)).toHaveLength(6);

      const { read } = await cluster({});
      await apply(box.agent(), makeNodeFiles('cp1', [], [file(path, read(`nodes/cp1${path}`))]));
      expect(extensionFiles(box)).toEqual([]);
    });

    test('a reset removes the timer and the keys, also if a delivery script has installed them', async () => {
      const { box } = await machine();
      const path = `${PKI}/apiserver.crt`;
      await apply(box.agent(), makeNodeFiles('cp1', [], [file(path, box.read(path))]));

      const agent = box.agent();
      await agent.lock('bootstrap reset by ann@desk (process 1)');
      await agent.reset('all');
      expect(extensionFiles(box)).toEqual([]);
      expect(box.systemctl().join('\n')).toMatch(/disable --now .*bootstrap-extend\.timer/);
    });

    test('a process that serves the extension of a certificate has loaded that one, and no renewed one', async () => {
      const { dir, box, extend } = await machine();
      const read = (root: string) => readCertificate(readFileSync(join(root, PKI, 'etcd/peer.crt'), 'utf8'));
      extend(360);
      expect(isSameOrExtended(read(box.root), read(join(dir, 'nodes/cp1')))).toBe(true);
      await later(1, dir, 'certs', 'renew', '--keep-keys');
      expect(isSameOrExtended(read(box.root), read(join(dir, 'nodes/cp1')))).toBe(false);
    });

    test('an extended certificate is not drift, and a revision with the original does not replace it', async () => {
      const { box, extend, daysLeft } = await machine();
      const path = `${PKI}/etcd/peer.crt`;
      const issued = file(path, box.read(path));
      await apply(box.agent(), makeNodeFiles('cp1', [], [issued]));
      const isDrift = async () => {
        const { files, index } = await facts(box.agent());
        return files.get(path)?.sha256 !== index[0]?.sha256;
      };

      for (const days of [355, 710, 1065, 1420]) extend(days);
      expect(box.read('/var/lib/bootstrap/extended').trim().split('\n')).toHaveLength(3);
      expect([daysLeft(), await isDrift()]).toEqual([1785, false]);
      expect((await facts(box.agent())).extended).toEqual([path]);
      await apply(box.agent(), makeNodeFiles('cp1', [], [issued, file('/etc/other', '')]));
      expect([daysLeft(), await isDrift()]).toEqual([1785, false]);

      rmSync(box.at(path));
      box.write(path, 'edited');
      expect(await isDrift()).toBe(true);
    });
  },
);
