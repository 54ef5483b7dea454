import { cpSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:https';
import { join } from 'node:path';
import { setTimeout } from 'node:timers/promises';
import { afterEach, describe, expect, onTestFinished, test, vi } from 'vitest';
import { emptyDir } from '../../support/cli.ts';
import { companyPki } from '../../support/company-ca.ts';
import { needTool } from '../../support/tools.ts';
import { madeAuthority } from '../../workflows/rotation/authorities.ts';
import { copies, reportOf, verdict } from './copies.ts';

afterEach(() => void vi.useRealTimers());

const PKI = 'nodes/cp1/etc/kubernetes/pki';

// @module-tag slow: 20 s

describe('the check before files are copied', () => {
  test.for(['apiserver', 'etcd/peer', 'admin', 'kubelet'])('rejects an older certificate %s', async (name) => {
    const { ann, job, onDay, run } = await copies();
    onDay(100);
    await run(ann, `certs renew ${name} --node cp1`);
    expect(await verdict(job, reportOf(ann))).toContain(`cp1 has newer or longer valid certificates (${name})`);
    expect(await verdict(ann, reportOf(job))).toBe('accepted');
  });

  test('accepts a shorter validity, and anything for expired certificates', async () => {
    const { ann, job, onDay, run } = await copies();
    onDay(10);
    await run(ann, 'certs renew --set spec.pki.certValidity=1440h');
    expect(await verdict(ann, reportOf(job))).toBe('accepted');
    onDay(100);
    expect(await verdict(job, reportOf(ann))).toBe('accepted');
  });

  test('rejects certificates from a wrong clock, and accepts their replacement', async () => {
    const { ann, job, onDay, run } = await copies();
    onDay(200);
    await run(ann, 'certs renew');
    onDay(1);
    expect(await verdict(ann, reportOf(job))).toContain("check this machine's clock");
    expect(await verdict(job, reportOf(ann))).toBe('accepted');
  });

  test.for(['certs renew', 'certs rotate-ca etcd --next-phase', 'certs rotate-sa-key --next-phase'])(
    'rejects nodes/ from before `%s` next to the new pki/, until it is rendered',
    async (command) => {
      const { ann, job, run } = await copies();
      await run(ann, command);
      cpSync(join(ann, 'pki'), join(job, 'pki'), { recursive: true });
      expect(await verdict(job, reportOf(ann))).toMatch(/does not match pki\/.*run `bootstrap render`/);
      await run(job, 'render');
      expect(await verdict(job, reportOf(ann))).toBe('accepted');
    },
  );

  test.for([
    ['a damaged key', (dir: string) => writeFileSync(join(dir, PKI, 'apiserver.key'), '')],
    ['a lost file', (dir: string) => rmSync(join(dir, 'nodes/cp1/var/lib/kubelet/config.yaml'))],
  ] as const)('rejects %s in nodes/', async ([, damage]) => {
    const { ann, job, run } = await copies();
    damage(job);
    expect(await verdict(job, reportOf(ann))).toMatch(/cp1\/.*(apiserver.key|config.yaml)/);
    await run(job, 'render');
    expect(await verdict(job, reportOf(ann))).toBe('accepted');
  });

  test.runIf(needTool('openssl')).for([
    ['ca', 'w1'],
    ['root', 'cp1'],
  ] as const)('rejects an older %s of a company on %s', async ([name, node]) => {
    const company = companyPki(emptyDir());
    const byRoot = name === 'ca' ? { by: 'root' } : {};
    company.issue('root', { days: 2000 });
    company.issue('ca', { by: 'root' });
    company.concat('ca-chain.crt', 'root.crt');
    const { ann, job, run } = await copies({}, `init --pki ${company.path('')}`);

    // certificates count whole seconds
    await setTimeout(1100);
    const renewed = company.issue('renewed', {
      ...byRoot,
      key: name,
      subject: `/CN=${name}`,
      days: name === 'ca' ? 1500 : 3000,
    });
    for (const command of [`certs import ${renewed}`, 'render']) await run(ann, command);
    expect(await verdict(job, reportOf(ann, node), node)).toContain(`${node} has a renewed CA certificate`);

    cpSync(renewed, join(job, name === 'ca' ? 'pki/ca.crt' : 'pki/ca-chain.crt'));
    await run(job, 'render');
    expect(await verdict(job, reportOf(ann, node), node)).toBe('accepted');
  });

  test('rejects a directory that lacks a CA of the node or of the API', async () => {
    const { ann, job, run } = await copies();
    await run(ann, 'certs rotate-ca all --next-phase');
    expect(await verdict(job, reportOf(ann))).toContain('cp1 trusts an unknown kubernetes CA');

    await run(ann, 'certs rotate-ca all --next-phase --yes');
    const [cert, key] = ['crt', 'key'].map((extension) => readFileSync(join(ann, PKI, `apiserver.${extension}`)));
    const server = createServer({ cert, key }, (_, response) => response.writeHead(503).end());
    server.listen(JSON.parse(readFileSync(join(ann, 'cluster.yaml'), 'utf8')).spec.apiServer.bindPort, '127.0.0.1');
    onTestFinished(() => void server.close());
    // an empty machine
    expect(await verdict(job, 'end cp1 0')).toContain('a CA that this cluster directory does not know');
    expect(await verdict(ann, 'end cp1 0')).toBe('accepted');
  });
});

describe('with the generations that a delivery script has recorded', () => {
  const NEXT = 'certs rotate-ca all --next-phase --yes';
  const recorded = (dir: string) =>
    `file ${readFileSync(join(dir, 'pki/generations'), 'base64')} /var/lib/bootstrap/generations\n${reportOf(dir)}`;

  test.for(['pki/generations', 'pki'])('a copy from the phase trust without %s brings no old CA back', async (lost) => {
    const { ann, job, run } = await copies();
    await run(ann, NEXT);
    cpSync(ann, job, { recursive: true });
    rmSync(join(job, lost), { recursive: true });
    expect(await verdict(job, recorded(ann))).toBe('accepted');

    for (const _ of [1, 2, 3]) await run(ann, NEXT);
    expect(await verdict(job, recorded(ann))).toContain('has newer records');
  });

  test('a directory that has dropped its rotation does not remove the new CAs', async () => {
    const { ann, job, run } = await copies();
    for (const _ of [1, 2]) await run(ann, NEXT);
    // as release 0.6.0 renders without the journal
    const dropped = `${'1'.repeat(32)}\t${new Date().toISOString()}\tann@desk\tCAs, keys or control-plane nodes were changed\n`;
    writeFileSync(join(job, 'pki/generations'), readFileSync(join(ann, 'pki/generations'), 'utf8') + dropped);
    await run(job, 'render');
    expect(await verdict(job, recorded(ann))).toContain('trusts an unknown etcd CA');
  });

  test.for([2, 4])(
    'a lost pki/generations is named after %i runs of a rotation, with advice that works',
    async (runs) => {
      const { ann, job, run } = await copies();
      for (let i = 0; i < runs; i++) await run(ann, NEXT);
      const installed = recorded(ann);
      cpSync(join(ann, 'pki/generations'), join(job, 'of-node'));
      rmSync(join(ann, 'pki/generations'));
      await run(ann, 'render');
      expect(await verdict(ann, installed)).toContain('pki/generations was lost or reverted');

      cpSync(join(job, 'of-node'), join(ann, 'pki/generations'));
      await run(ann, 'render');
      expect(await verdict(ann, installed)).toBe('accepted');
    },
  );
});

describe('the check accepts', () => {
  test('files for an external etcd at the paths of kubeadm', async () => {
    const ca = await madeAuthority();
    const client = await ca.issue({ commonName: 'client' });
    const external = {
      caFile: '/etc/kubernetes/pki/etcd/ca.crt',
      certFile: '/etc/kubernetes/pki/apiserver-etcd-client.crt',
      keyFile: '/etc/kubernetes/pki/apiserver-etcd-client.key',
    };
    const contents = [ca.certificate, client.certificate, client.key.reveal()];
    const files = Object.values(external).map((path, i) => ({ path, content: contents[i], sensitive: i === 2 }));
    const { ann, job } = await copies({
      etcd: { external: { endpoints: ['https://127.0.0.1:1'], ...external } },
      files,
    });
    expect(await verdict(job, reportOf(ann))).toBe('accepted');
  });

  test('a job that has no pki/, unless its certificates are older', async () => {
    const { ann, job, onDay, run } = await copies();
    rmSync(join(job, 'pki'), { recursive: true });
    expect(await verdict(job, reportOf(ann))).toBe('accepted');
    onDay(10);
    await run(ann, 'certs renew');
    expect(await verdict(job, reportOf(ann))).toContain('is behind');
  });

  test('the rollback of a rotation that began with a wrong clock', async () => {
    const { ann, job, onDay, run } = await copies();
    onDay(2);
    await run(ann, 'certs rotate-ca etcd --next-phase');
    const inTrust = reportOf(ann);
    onDay(0);
    await run(ann, 'certs rotate-ca etcd --rollback --next-phase --yes');
    expect(await verdict(ann, inTrust)).toBe('accepted');
    expect(await verdict(job, inTrust)).toContain('unknown etcd CA');
  });

  test.for(['rotate-ca all', 'rotate-sa-key'])(
    'an older copy that rolls back a lost `%s` as the guide says',
    async (rotation) => {
      const { ann, job, run } = await copies();
      for (const _ of [1, 2]) await run(ann, `certs ${rotation} --next-phase --yes`);
      const generations = `file ${readFileSync(join(ann, 'pki/generations'), 'base64')} /var/lib/bootstrap/generations`;
      const installed = `${generations}\n${reportOf(ann)}`;
      expect(await verdict(job, installed)).toContain('#if-the-newest-copy-is-lost');

      cpSync(join(ann, 'pki/generations'), join(job, 'pki/generations'));
      const isOfCas = rotation === 'rotate-ca all';
      const files = isOfCas
        ? ['ca', 'etcd/ca', 'front-proxy-ca'].map((ca) => [`${ca}-bundle.crt`, `${ca}.crt`])
        : [['sa.pub', 'sa.pub']];
      mkdirSync(join(job, 'pki/rotation/new/etcd'), { recursive: true });
      for (const [onNode = '', file = ''] of files) {
        const blocks = readFileSync(join(ann, PKI, onNode), 'utf8').split(/(?=-----BEGIN)/);
        writeFileSync(join(job, 'pki/rotation/new', file), blocks.at(-1) ?? '');
      }

      for (const _ of ['trust', 'prepare']) {
        await run(job, `certs ${rotation} --rollback --next-phase --yes${isOfCas ? '' : ' --tokens-last 0s'}`);
        expect(await verdict(job, installed)).toBe('accepted');
      }
      const trusted = join(PKI, isOfCas ? 'ca-bundle.crt' : 'sa.pub');
      expect(readFileSync(join(job, trusted), 'utf8').match(/BEGIN/g)).toHaveLength(1);
    },
  );
});
