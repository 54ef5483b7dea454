import { createHash, randomUUID, sign } from 'node:crypto';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { gunzipSync } from 'node:zlib';
import * as fc from 'fast-check';
import { describe, expect, onTestFinished, test } from 'vitest';
import { parse } from 'yaml';
import type { NodeFiles } from '../../../src/node-files/node-files.ts';
import { userDataOf } from '../../../src/output/user-data/fit.ts';
import { readOwn } from '../../../src/output/user-data/merge/merge.ts';
import type { InstallScripts } from '../../../src/output/user-data/scripts.ts';
import { upkeepAnnotations } from '../../../src/output/user-data/upkeep-script.ts';
import { buildUserData, type UserData, type UserDataSettings } from '../../../src/output/user-data/user-data.ts';
import { BootstrapError } from '../../../src/util/errors.ts';
import { needTool } from '../../support/tools.ts';
import {
  filesOf,
  PACKAGE,
  realCluster,
  SCRIPTS,
  type ScratchBoot,
  scratchBoot,
} from '../../support/user-data-machine.ts';

// @module-tag slow: 115 s

const FEATURES = { pki: { extendOnNodes: true }, encryption: { provider: 'secretbox' }, etcd: { backup: {} } };
const NODES = [1, 2, 3].map((i) => ({ name: `cp${i}`, addresses: [`10.0.0.1${i}`] }));
const AWS = {
  format: 'cloud-config',
  provider: 'aws',
  compress: 'auto',
  secrets: { kind: 'inline' },
  own: [],
} as const;
const MANIFEST = '/etc/kubernetes/manifests/kube-scheduler.yaml';

async function firstNode(more: object) {
  const spec = { kubernetesVersion: 'v1.36.2', controlPlaneEndpoint: '10.0.0.10', nodes: NODES, ...more };
  const lines = Object.entries(spec).map(([field, value]) => `${field}: ${JSON.stringify(value)}`);
  const { cluster, fileSets } = await realCluster(lines.join('\n'));
  const [[node], [fileSet]] = [cluster.controlPlaneNodes, fileSets];
  if (!node || !fileSet) throw new Error('no node');

  // the smallest scripts would otherwise install into the root directory
  const only: InstallScripts['only'] = (features, layout) =>
    SCRIPTS.only(features['smallest'] ? { ...features, tests: true } : features, layout);
  const scripts = { ...SCRIPTS, only };
  const input = { cluster, settings: AWS, scripts, isSmallest: true };
  return {
    fileSet,
    userData: async (settings: UserDataSettings) => {
      const [made] = await userDataOf({ cluster, settings, scripts }, [{ node, fileSet }]);
      if (!made) throw new Error('no user-data');
      return made;
    },
    smallest: (hasPlainText: boolean) => buildUserData({ ...input, hasPlainText }, { node, fileSet }, 'api', 'packed'),
  };
}

/** A machine after its first boot. Its curl stands for the API server: it returns the file `node`, and saves a report as `patch`. */
function booted({ document }: UserData): ScratchBoot {
  const boot = scratchBoot();
  onTestFinished(() => boot.remove());
  const bytes = document.form === 'gzip+base64' ? Buffer.from(String(document.content), 'base64') : document.content;
  const text = String(document.form === 'plain' ? bytes : gunzipSync(bytes));
  const { write_files: files } = parse(text.replace(/^MIME.*\n\n(?=#cloud-config\n)|\n--bootstrap--\n$/gs, ''));
  for (const { path, content, encoding } of files)
    boot.write(path, Buffer.from(content, encoding ? 'base64' : 'utf8'), 0o600);

  const curl = `cd '${boot.beside}'; for last; do :; done
case $* in -V) ;; *annotations*) printf %s "$last" >patch ;; *) echo "$last" >>polls; cat node; echo {} >node ;; esac`;
  writeFileSync(join(boot.beside, 'instead/curl'), `#!/bin/sh\n${curl}\n`, { mode: 0o755 });
  expect(boot.run()).toMatchObject({ status: 0 });
  return boot;
}

const THIS_BOOT = readFileSync('/proc/sys/kernel/random/boot_id', 'utf8').trim();

const annotationsFor = async (fileSet: NodeFiles, bootId = THIS_BOOT): Promise<Record<string, string>> =>
  (await upkeepAnnotations(PACKAGE, fileSet, bootId, { settings: { BY: 'ann', GENERATIONS: '' }, files: [] })) ?? {};

/** Runs the unit that waits on the machine. @returns what it has changed in its Node */
function send(boot: ScratchBoot, annotations: object) {
  const node = { metadata: { labels: { 'bootstrap/upkeep': 'pending' }, annotations } };
  writeFileSync(join(boot.beside, 'node'), JSON.stringify(node, undefined, 2));
  const [, command = ''] = boot.read('/etc/systemd/system/bootstrap-upkeep.service').trim().split('=');
  expect(boot.run({}, command.replace(' /var', ` ${boot.root}/var`).split(' ')).status).toBe(0);
  const patch = join(boot.beside, 'patch');
  return existsSync(patch) ? JSON.parse(readFileSync(patch, 'utf8')).metadata : undefined;
}

const CONFIRMED = { labels: { 'bootstrap/upkeep': null }, annotations: { 'bootstrap/upkeep-error': null } };
const hasTimer = (boot: ScratchBoot) => boot.has('/etc/systemd/system/bootstrap-backup.timer');

describe.runIf(needTool('openssl'))('a node whose user-data has no room for its timers', { timeout: 120_000 }, () => {
  async function waiting() {
    const { fileSet, userData } = await firstNode(FEATURES);
    const made = await userData(AWS);
    expect(made.upkeep).toBe('api');
    return { fileSet, boot: booted(made) };
  }

  test('gets them through its Node, keeps a manifest that was edited, and can be sent them again', async () => {
    const { fileSet, boot } = await waiting();
    expect(hasTimer(boot)).toBe(false);
    boot.write(MANIFEST, 'edited', 0o600);
    boot.systemctl();

    const annotations = await annotationsFor(fileSet);
    expect(send(boot, annotations)).toMatchObject(CONFIRMED);
    expect(boot.tree()).toMatchObject({ ...filesOf(fileSet), [MANIFEST]: 'file 600 edited' });
    const calls = boot.systemctl().join('\n');
    expect(calls).toMatch(/restart --no-block bootstrap-backup.timer.*restart --no-block bootstrap-extend.timer/s);
    expect(calls).not.toContain('kubelet');

    expect(send(boot, annotations)).toMatchObject(CONFIRMED);
    expect(boot.read('/var/lib/bootstrap/current')).toBe('2\n');
  });

  test('adds the label to a Node that exists already, but only until it has them', async () => {
    const { fileSet, boot } = await waiting();
    send(boot, await annotationsFor(fileSet));
    const [first = '', last] = readFileSync(join(boot.beside, 'polls'), 'utf8').split('\n');
    expect([JSON.parse(first).metadata.labels, last]).toEqual([{ 'bootstrap/upkeep': 'pending' }, '{}']);
  });

  test('is sent no key in plain text, and the archive is encoded only once', async () => {
    const { fileSet } = await waiting();
    const { 'bootstrap/upkeep-script': annotation = '' } = await annotationsFor(fileSet);
    expect(atob(annotation)).toContain('\nexit\nSalted__');
    expect(atob(annotation)).not.toContain('PRIVATE KEY');
    // the limit for all annotations of an object is 256 KiB
    expect(annotation.length).toBeLessThan(128 * 1024);
  });

  test('runs no script that was sent to an earlier machine of the same name, by any release', async () => {
    const { fileSet, boot } = await waiting();
    const unbound = Buffer.from('touch "$BOOTSTRAP_NODE_ROOT/ran"\n');
    const signature = sign('sha256', unbound, boot.read('/etc/kubernetes/pki/sa.key'));
    const ofEarlierRelease = {
      'bootstrap/upkeep-script': unbound.toString('base64'),
      'bootstrap/upkeep-sum': signature.toString('base64'),
    };
    for (const annotations of [ofEarlierRelease, await annotationsFor(fileSet, randomUUID())])
      expect(send(boot, annotations)).toBeUndefined();
    expect([boot.has('/ran'), hasTimer(boot)]).toEqual([false, false]);
  });

  test('gets only its own script if it waits with user-data that checks nothing but the signature', async () => {
    const { fileSet, boot } = await waiting();
    const waiter = boot.read('/var/lib/bootstrap/upkeep.sh');
    const ofEarlierRelease = waiter.replace(/grep -qf \S+ upkeep-script/, '[ -s upkeep-sum ]');
    expect(ofEarlierRelease).not.toBe(waiter);
    boot.write('/var/lib/bootstrap/upkeep.sh', ofEarlierRelease);

    expect(send(boot, await annotationsFor(fileSet, randomUUID()))).toBeUndefined();
    expect(send(boot, await annotationsFor(fileSet))).toMatchObject(CONFIRMED);
  });

  test('runs no script that was changed, or that is for another cluster or node', async () => {
    const { fileSet, boot } = await waiting();
    const changed = {
      ...(await annotationsFor(fileSet)),
      'bootstrap/upkeep-script': btoa(`touch "$BOOTSTRAP_NODE_ROOT/ran" # ${THIS_BOOT}`),
    };
    const ofOthers = [(await firstNode(FEATURES)).fileSet, { ...fileSet, node: 'cp2' }].map((each) =>
      annotationsFor(each),
    );
    for (const annotations of [changed, ...(await Promise.all(ofOthers))])
      expect(send(boot, annotations)).toBeUndefined();
    expect([boot.has('/ran'), hasTimer(boot)]).toEqual([false, false]);
  });

  test('reports an error in its Node, keeps the label, and succeeds at the next attempt', async () => {
    const { fileSet, boot } = await waiting();
    boot.breakSystemctl();
    const { labels, annotations } = send(boot, await annotationsFor(fileSet));
    expect([labels, hasTimer(boot)]).toEqual([{}, false]);
    expect(atob(annotations['bootstrap/upkeep-error'])).toContain('timer cannot be started');

    boot.breakSystemctl(false);
    expect(send(boot, await annotationsFor(fileSet))).toMatchObject(CONFIRMED);
    expect(hasTimer(boot)).toBe(true);
  });

  test('has a key from its first boot if a static pod uses it', async () => {
    const volumes = [{ name: 'admin', hostPath: { path: '/etc/kubernetes/admin.conf' } }];
    const files = [{ path: '/etc/own.json', content: JSON.stringify(volumes) }];
    const { userData } = await firstNode({ ...FEATURES, files });
    const boot = booted(await userData(AWS));
    expect([boot.has('/etc/kubernetes/admin.conf'), hasTimer(boot)]).toEqual([true, false]);
  });
});

describe.runIf(needTool('openssl'))('a node from the smallest user-data', { timeout: 120_000 }, () => {
  const ETCD_CLIENT = ['crt', 'key'].map((extension) => `/etc/kubernetes/pki/etcd/healthcheck-client.${extension}`);

  test.for([false, true])(
    'gets the certificate for etcdctl later, without a restart (plain text: %s)',
    async (plain) => {
      const files = [{ path: '/etc/own.txt', content: '\tgrüße \n\n  no line break at the end ' }];
      const { fileSet, smallest } = await firstNode({ ...FEATURES, files });
      const boot = booted(await smallest(plain));
      expect([...ETCD_CLIENT, '/etc/bootstrap'].filter(boot.has)).toEqual([]);
      const manifests = boot.tree('/etc/kubernetes/manifests');
      boot.systemctl();

      expect(send(boot, await annotationsFor(fileSet))).toMatchObject(CONFIRMED);
      expect(boot.tree()).toMatchObject(filesOf(fileSet));
      expect(boot.tree('/etc/kubernetes/manifests')).toEqual(manifests);
      expect(boot.systemctl().join('\n')).not.toContain('kubelet');
      // `status` and `plan` compare the files with this index
      const indexed = boot.read('/var/lib/bootstrap/revisions/2/index').match(/(?<=^f\t.*\t)\/.*/gm);
      expect(indexed?.toSorted()).toEqual(fileSet.files.map(({ path }) => path).toSorted());
    },
  );

  test('has that certificate from its first boot if a file names it, in any directory', async () => {
    const files = [{ path: '/etc/own.sh', content: 'etcdctl --cert /certs/healthcheck-client.crt' }];
    const { smallest } = await firstNode({ ...FEATURES, files });
    expect(ETCD_CLIENT.filter(booted(await smallest(true)).has)).toEqual(ETCD_CLIENT);
  });
});

const inputs = fc.record({
  provider: fc.constantFrom('aws', 'hetzner', 'oracle', 'gcp'),
  profiles: fc.constantFrom(['ha'], ['ha', 'small'], ['ha', 'hardened']),
  features: fc.subarray(Object.entries(FEATURES)),
  balancer: fc.constantFrom('external', 'kube-vip'),
  mergedBytes: fc.constantFrom(0, 300, 1500, 6000),
});

test.runIf(needTool('openssl'))(
  'user-data is rejected, or its node ends with all files and timers',
  { timeout: 300_000 },
  async () => {
    const outcomes = new Set<string>();
    const property = fc.property(inputs, async ({ provider, profiles, features, balancer, mergedBytes }) => {
      const { fileSet, userData } = await firstNode({
        profiles,
        loadBalancer: { type: balancer },
        ...Object.fromEntries(features),
      });
      const filler = createHash('shake256', { outputLength: mergedBytes }).digest('base64');
      const own = mergedBytes ? [readOwn('own.sh', Buffer.from(`#!/bin/sh\n# ${filler}\n`))] : [];
      const made = await userData({ ...AWS, provider, own, layout: 'packed' }).catch((error: unknown) => {
        if (error instanceof BootstrapError && error.message.includes('more than the limit')) return undefined;
        throw error;
      });
      outcomes.add(made?.upkeep ?? 'rejected');
      if (!made) return;

      const boot = booted(made);
      if (made.upkeep === 'api') expect(send(boot, await annotationsFor(fileSet))).toMatchObject(CONFIRMED);
      expect(boot.tree()).toMatchObject(filesOf(fileSet));
      expect(Object.keys(boot.tree('/etc/systemd/system/kubelet.service.d'))).toHaveLength(2);

      const dropIn = boot.read('/etc/systemd/system/kubelet.service.d/30-user-data.conf');
      const started = `${boot.systemctl().join()}${dropIn}`;
      for (const { path } of fileSet.files)
        if (path.endsWith('.timer')) expect(started).toContain(path.split('/').at(-1));
      expect(dropIn).toContain('-I FORWARD -d 169.254.169.254');
      // either unit checks for etcd's data at boot
      expect(started).toMatch(/bootstrap-etcd-data.service|enable bootstrap-recover.service/);
    });
    await fc.assert(property, { seed: 1, numRuns: Number(process.env['RUNS'] ?? 12), endOnFailure: true });
    expect([...outcomes].sort()).toEqual(['api', 'included', 'rejected']);
  },
);
