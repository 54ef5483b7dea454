import { appendFileSync, cpSync, existsSync, rmSync, writeFileSync } from 'node:fs';
import { isAbsolute, join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { newIdentity } from '../../../src/pki/age/age.ts';
import { bootstrap, bootstrapProcess, bootstrapWith, emptyDir, inGit, snapshot } from '../../support/cli.ts';
import { offlineCluster } from '../../support/offline-cluster.ts';

// @module-tag slow: 10 s

const ann = await newIdentity();
const bob = await newIdentity();
const eve = await newIdentity();

async function cluster() {
  const opened = await offlineCluster();
  const pki = ({ secret }: typeof ann, ...args: readonly string[]) => {
    const ran = bootstrapWith({ BOOTSTRAP_AGE_IDENTITY: secret.reveal() }, opened.dir, 'pki', ...args);
    expect(ran.status, ran.stderr).toBe(0);
    return ran.stdout + ran.stderr;
  };
  return { ...opened, pki };
}

async function sharedCluster() {
  const opened = await cluster();
  opened.run(0, 'init');
  opened.pki(ann, 'encrypt', '--recipient', bob.recipient);
  return opened;
}

describe('a cluster directory in git', { timeout: 300_000 }, () => {
  test('keeps its recipients while it is decrypted, if any user encrypts it, and during a rotation', async () => {
    const { dir, read, run, pki } = await sharedCluster();
    appendFileSync(join(dir, 'pki/recipients.txt'), '# the last one is Bob\n');
    const before = read('pki/recipients.txt');
    pki(ann, 'decrypt');
    pki(bob, 'encrypt');
    expect(read('pki/recipients.txt')).toBe(before);

    pki(ann, 'decrypt');
    pki(ann, 'decrypt');
    const phases = [1, 2, 3, 4].map(() =>
      run(0, 'certs', 'rotate-sa-key', '--next-phase', '--yes', '--tokens-last', '0s'),
    );
    expect(phases.at(-1)).toContain('finished');
    pki(ann, 'encrypt');
    expect(read('pki/recipients.txt')).toBe(before);
  });

  test('gains no recipient from an edit before or after the decryption', async () => {
    const { dir, read, pki } = await sharedCluster();
    appendFileSync(join(dir, 'pki/recipients.txt'), `${eve.recipient}\n`);
    pki(ann, 'decrypt');
    appendFileSync(join(dir, 'pki/recipients.kept.txt'), `${eve.recipient}\n`);
    expect(pki(ann, 'encrypt', '-q')).toContain(`pki rekey --recipient ${eve.recipient}`);
    expect(read('pki/recipients.txt').match(/^age1.*/gm)).toEqual([ann.recipient, bob.recipient]);
  });

  test('needs a rotation only when a recipient is removed', async () => {
    const { dir, read, pki } = await sharedCluster();
    expect(pki(ann, 'rekey', '--recipient', eve.recipient)).not.toContain('theft');
    writeFileSync(join(dir, 'pki/recipients.txt'), read('pki/recipients.txt').replace(eve.recipient, ''));
    expect(pki(ann, 'rekey', '-q')).toContain('after-a-theft');
  });

  test('ignores the CA keys that it has imported', async () => {
    const other = await cluster();
    other.run(0, 'init');
    const { dir, run, pki } = await cluster();
    for (const kind of ['crt', 'key']) {
      cpSync(join(other.dir, `pki/ca.${kind}`), join(dir, `company/ca.${kind}`));
      cpSync(join(other.dir, `pki/etcd/ca.${kind}`), join(dir, `next.${kind}`));
    }
    const keysInGit = () => inGit(dir).filter((path) => /\.(key|pem)$/.test(path));

    expect(run(0, 'init', '--pki', 'company')).not.toContain('invalidates');
    run(0, 'certs', 'rotate-ca', 'etcd', '--new-ca', 'etcd=next.crt', '--new-ca-key', 'etcd=next.key');
    expect(keysInGit()).toEqual([]);

    cpSync(join(dir, 'company/ca.key'), join(dir, 'old/copy.pem'));
    expect(pki(ann, 'encrypt', '-q')).toContain('old/copy.pem is an unencrypted key');
    expect(keysInGit()).toEqual([]);
  });

  test('tells a clone without pki/ where to get it, and that new CAs are not those of the cluster', async () => {
    const { dir, run } = await cluster();
    expect(run(0, 'init')).not.toContain('new CAs');
    const clone = emptyDir();
    for (const file of inGit(dir)) cpSync(join(dir, file), join(clone, file));
    for (const command of ['user-data', 'certs check', 'certs rotate-ca all'])
      expect(bootstrap(clone, ...command.split(' ')).stderr).toContain('if the cluster already exists, copy pki/');
    expect(bootstrap(clone, 'init', '-q').stderr).toContain('its machines and clients would not trust new ones');
  });

  test('is not changed by a rotation that is rejected', async () => {
    const { dir, run } = await cluster();
    run(0, 'init');
    rmSync(join(dir, 'nodes/cp1/etc/kubernetes/manifests/etcd.yaml'));
    const before = snapshot(dir);
    run(76, 'certs', 'rotate-ca', 'all', '--next-phase');
    run(76, 'certs', 'rotate-sa-key', '--next-phase');
    expect(snapshot(dir)).toEqual(before);
  });

  test('gets paths of the manual that exist', async () => {
    const { dir, run } = await cluster();
    run(0, 'init');
    const pages = bootstrapProcess(dir, 'certs', 'renew').stdout.match(/\S*docs\/\S+\.md/g) ?? [];
    expect(pages).not.toEqual([]);
    expect(pages.filter((page) => !isAbsolute(page) || !existsSync(page))).toEqual([]);
  });
});
