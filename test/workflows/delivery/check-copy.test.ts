import { cpSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:https';
import { join } from 'node:path';
import { afterEach, describe, expect, onTestFinished, test, vi } from 'vitest';
import { workspace } from '../../../src/cli/workspace.ts';
import { BootstrapError } from '../../../src/util/errors.ts';
import { checkCopy } from '../../../src/workflows/delivery/check-copy.ts';
import { sourceOnDisk } from '../../../src/workflows/delivery/source.ts';
import { bootstrapHere, emptyDir, filesOf } from '../../support/cli.ts';
import { offlineCluster } from '../../support/offline-cluster.ts';

afterEach(() => void vi.useRealTimers());

const PKI = 'nodes/cp1/etc/kubernetes/pki';

/** Ann's directory, and a copy of it. */
async function copies() {
  const { dir: ann } = await offlineCluster();
  const start = Date.now();
  const onDay = (days: number) => vi.useFakeTimers({ toFake: ['Date'], now: start + days * 864e5 });
  const run = async (dir: string, command: string) =>
    expect(await bootstrapHere(dir, ...command.split(' '))).toMatchObject({ status: 0 });

  await run(ann, 'init');
  const job = emptyDir();
  cpSync(ann, job, { recursive: true });
  return { ann, job, onDay, run };
}

/** The report of cp1 if it has the files of this directory, copied without a recipe. */
function reportOf(dir: string): string {
  const root = join(dir, 'nodes/cp1');
  const files = filesOf(root).map((path) => `file ${readFileSync(join(root, path), 'base64')} /${path}`);
  const admin = /client-certificate-data: (\S+)/.exec(readFileSync(join(root, 'etc/kubernetes/admin.conf'), 'utf8'));
  return [...files, `admin ${admin?.[1]}`, 'end cp1 0'].join('\n');
}

async function verdict(dir: string, reports: string): Promise<string> {
  const space = workspace({ dir });
  const request = { space, source: sourceOnDisk(space), kubeconfig: join(dir, 'super-admin.conf'), chosen: ['cp1'] };
  try {
    await checkCopy({ warn() {}, note() {} } as never, { ...request, reports });
    return 'accepted';
  } catch (error) {
    if (!(error instanceof BootstrapError) || error.code !== 'refused') throw error;
    return `${error.message} ${error.hint}`;
  }
}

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
