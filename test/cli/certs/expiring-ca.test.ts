import { X509Certificate } from 'node:crypto';
import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterEach, describe, expect, test, vi } from 'vitest';
import { enterPhase, JOURNAL, parseJournal } from '../../../src/pki/rotation/journal.ts';
import { bootstrap, bootstrapHere, emptyDir, WITHOUT_DEFAULTS } from '../../support/cli.ts';
import { companyPki } from '../../support/company-ca.ts';
import { needTool } from '../../support/tools.ts';

// @module-tag slow: 8 s

const DAY = 86_400_000;
const NODE = ['--node', 'cp1=10.0.0.11'];

afterEach(() => void vi.useRealTimers());

const endOf = (file: string) => new Date(new X509Certificate(readFileSync(file)).validTo).toISOString().slice(0, 10);
const passDays = (days: number) => vi.useFakeTimers({ toFake: ['Date'], now: Date.now() + days * DAY });

/** The warnings about expiry in the JSON of a quiet command. Each must also be on stderr, once. */
async function expiryWarnings(dir: string, ...args: readonly string[]): Promise<readonly string[]> {
  const run = vi.isFakeTimers() ? bootstrapHere : bootstrap;
  const { status, stdout, stderr } = await run(dir, ...args, '-q', '-o', 'json');
  expect(status, stderr).toBe(0);
  const warnings = (JSON.parse(stdout).warnings as string[]).filter((text) => / expire[sd] on /.test(text));
  expect(stderr.match(/^warning: .*(?:CA|etcd).* expire[sd] on /gm) ?? []).toHaveLength(warnings.length);
  return warnings;
}

/** A directory with `given/`, for `init --pki`, in which this CA lasts the given time. */
function withCa(path: string, days: number) {
  const dir = emptyDir();
  const company = companyPki(dir);
  const file = company.issue('own', { days });
  company.issue('cluster');
  for (const extension of ['crt', 'key']) company.concat(`given/ca.${extension}`, `cluster.${extension}`);
  company.concat(`given/${path}.crt`, 'own.crt');
  company.concat(`given/${path}.key`, 'own.key');
  return { dir, company, end: endOf(file) };
}

describe.runIf(needTool('openssl'))('a CA that expires soon', () => {
  test.each([
    ['kubernetes', 'ca'],
    ['etcd', 'etcd/ca'],
    ['front-proxy', 'front-proxy-ca'],
  ])('is named by every command that issues certificates: %s', async (name, path) => {
    const { dir, end } = withCa(path, 25);
    const commands = [
      ['init', '--pki', 'given', ...NODE, '--dry-run'],
      ['init', '--pki', 'given', ...NODE],
      ['render'],
      ['user-data'],
      ['certs', 'renew'],
      ['certs', 'renew', '--dry-run'],
      ['certs', 'renew', '--expires-within', '5d'],
    ];
    const expected = new RegExp(`pki/${path}.crt: the CA expires on ${end}.*rotate-ca ${name} --apply`);
    for (const args of commands)
      expect(await expiryWarnings(dir, ...args), args.join(' ')).toEqual([expect.stringMatching(expected)]);

    const { stdout } = await bootstrapHere(dir, 'certs', 'renew', '--expires-within', '30d', '-q');
    expect(stdout).toBe(`nothing was renewed: no renewal extends the ${name} CA, whose expiry is on ${end}\n`);
  });

  test('is named earlier with a longer --expires-within', async () => {
    const { dir, end } = withCa('ca', 50);
    expect(await expiryWarnings(dir, 'init', '--pki', 'given', ...NODE)).toEqual([]);

    const { stdout, stderr } = await bootstrapHere(dir, 'certs', 'renew', '--expires-within', '60d');

    expect(stdout).not.toContain('none of');
    expect(stderr).toContain(`the CA expires on ${end}`);
  });

  test('is no longer named after a new start with a longer-lived CA', async () => {
    const { dir } = withCa('ca', 10);
    await expiryWarnings(dir, 'init', '--pki', 'given', ...NODE);
    for (const name of ['pki', 'nodes', 'admin.conf', 'super-admin.conf']) rmSync(join(dir, name), { recursive: true });

    expect(await expiryWarnings(dir, 'init', '--pki', join(withCa('ca', 900).dir, 'given'))).toEqual([]);
  });

  test('is named if it is external, until its renewed certificate is imported', async () => {
    const { dir, company } = withCa('etcd/ca', 25);
    await expiryWarnings(dir, 'init', '--pki', 'given', ...NODE, ...WITHOUT_DEFAULTS);
    rmSync(join(dir, 'pki/etcd/ca.key'));
    expect(await expiryWarnings(dir, 'certs', 'renew')).toEqual([expect.stringContaining('certs import FILE')]);

    const renewed = company.issue('renewed', { key: 'own', subject: '/CN=own' });
    expect(await bootstrapHere(dir, 'certs', 'import', renewed)).toMatchObject({ status: 0 });

    expect((await bootstrapHere(dir, 'render')).stderr).not.toContain('the CA expires');
  });

  test('is named if it has issued the cluster CA, until its renewed certificate is imported', async () => {
    const dir = emptyDir();
    const company = companyPki(dir);
    const end = endOf(company.issue('root', { days: 20 }));
    company.issue('team', { by: 'root' });
    company.concat('given/ca.crt', 'team.crt', 'root.crt');
    company.concat('given/ca.key', 'team.key');
    expect(await expiryWarnings(dir, 'init', '--pki', 'given', ...NODE)).toEqual([
      expect.stringMatching(`an issuer of the kubernetes CA, CN=root, expires on ${end}.*certs import FILE`),
    ]);

    await bootstrapHere(dir, 'certs', 'import', company.issue('renewed', { key: 'root', subject: '/CN=root' }));

    expect(await expiryWarnings(dir, 'render')).toEqual([]);
  });

  test('is named during its rotation, as long as it issues certificates', async () => {
    const { dir } = withCa('etcd/ca', 25);
    await expiryWarnings(dir, 'init', '--pki', 'given', ...NODE);
    expect(await bootstrapHere(dir, 'certs', 'rotate-ca', 'etcd')).toMatchObject({ status: 0 });
    expect(await expiryWarnings(dir, 'render')).toEqual([expect.stringContaining('finish its rotation')]);
    expect((await bootstrapHere(dir, 'certs', 'rotate-ca', '--status')).stdout).toContain('etcd');

    const file = join(dir, 'pki', JOURNAL);
    const trusted = enterPhase(parseJournal(readFileSync(file, 'utf8'), file), 'trust', new Date());
    writeFileSync(file, JSON.stringify(enterPhase(trusted, 'issue', new Date())));

    expect(await expiryWarnings(dir, 'render')).toEqual([]);
  });
});

describe.runIf(needTool('openssl'))("the CA of an external etcd's members", () => {
  /** `caFile` has the CA of the members for 100 days, and a longer-lived one that has issued the client certificate. */
  async function externalEtcd() {
    const dir = emptyDir();
    const company = companyPki(dir);
    const end = endOf(company.issue('members', { days: 100, subject: '/CN=etcd' }));
    company.issue('clients', { subject: '/CN=etcd' });
    company.issue('client', { by: 'clients', extensions: [] });
    company.concat('ca.crt', 'members.crt', 'clients.crt');

    const at = (name: string) => `/etc/kubernetes/external-etcd/${name}`;
    const paths = { caFile: at('ca.crt'), certFile: at('client.crt'), keyFile: at('client.key') };
    const external = JSON.stringify({ endpoints: ['https://10.1.0.1:2379'], ...paths });
    const files = ['ca.crt', 'client.crt', 'client.key'].map((source) => ({ path: at(source), source }));
    const settings = ['--set', `spec.etcd.external=${external}`, '--set', `spec.files=${JSON.stringify(files)}`];
    expect(await expiryWarnings(dir, 'init', ...NODE, ...settings)).toEqual([]);
    return { dir, company, end };
  }

  test('is reported before it expires, and replacing it restarts the API server', async () => {
    const { dir, company, end } = await externalEtcd();
    passDays(95);
    const check = await bootstrapHere(dir, 'certs', 'check', '-o', 'json');
    expect(check.status).toBe(2);
    expect(JSON.parse(check.stdout).certificates).toMatchObject([
      { name: 'external-etcd/ca', advice: expect.stringContaining('restarts the API servers') },
    ]);
    expect(await expiryWarnings(dir, 'certs', 'renew', '--expires-within', '30d')).toEqual([
      expect.stringContaining(end),
    ]);

    company.issue('next');
    company.concat('ca.crt', 'next.crt');

    expect((await bootstrapHere(dir, 'render')).stdout).toContain('manifests/kube-apiserver.yaml');
    expect(await bootstrapHere(dir, 'certs', 'check')).toMatchObject({ status: 0 });
  });

  test('is not reported if the file also has a renewed certificate for its key', async () => {
    const { dir, company } = await externalEtcd();
    company.issue('renewed', { key: 'members', subject: '/CN=etcd' });
    company.concat('ca.crt', 'members.crt', 'renewed.crt');
    passDays(95);

    expect(await expiryWarnings(dir, 'render')).toEqual([]);
  });

  test('only causes a warning once it has expired, because it may be unused', async () => {
    const { dir, end } = await externalEtcd();
    passDays(105);

    const { status, stderr } = await bootstrapHere(dir, 'certs', 'check');

    expect([status, stderr]).toEqual([0, expect.stringContaining(`expired on ${end}; if no member uses it`)]);
  });
});
