import { spawnSync } from 'node:child_process';
import { lstatSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { gunzipSync } from 'node:zlib';
import { afterEach, beforeAll, describe, expect, test } from 'vitest';
import { parse } from 'yaml';
import type { Cluster } from '../../../src/config/cluster.ts';
import type { NodeFiles } from '../../../src/node-files/node-files.ts';
import { revisionIndex } from '../../../src/node-files/revision-index.ts';
import { packPayload } from '../../../src/output/user-data/formats/payload.ts';
import { readOwn } from '../../../src/output/user-data/merge/merge.ts';
import { withoutSecretFiles } from '../../../src/output/user-data/seal.ts';
import type { UserData, UserDataSettings } from '../../../src/output/user-data/user-data.ts';
import { emptyDir } from '../../support/cli.ts';
import { needTool } from '../../support/tools.ts';
import { filesOf, realCluster, SINGLE, userDataFor } from '../../support/user-data-machine.ts';
import { type CloudMachine, canBoot, cloudMachine } from './cloud-machine.ts';

// @module-tag slow: 145 s
const START = ['stop kubelet.service', 'daemon-reload', 'enable kubelet.service', 'restart --no-block kubelet.service'];
const DONE = 'bootstrap: all files are installed, the kubelet is starting';

const OWN_CONFIG = `#cloud-config
packages: [jq]
bootcmd: ["echo theirs >/etc/theirs-bootcmd"]
write_files: [{path: /etc/theirs, content: "one\\ntwo\\n"}]
runcmd:
  - [sh, -c, "ls /etc/kubernetes >/etc/theirs-saw 2>&1; true"]
  - |
    false
    exit 0
`;
const OWN_SCRIPT = '#!/bin/sh\necho "theirs ran before: $(ls -d /etc/kubernetes 2>&1)"\nexit 1\n';

let cluster: Cluster;
let fileSet: NodeFiles;
beforeAll(async () => {
  const made = await realCluster(SINGLE);
  const [first] = made.fileSets;
  if (!first) throw new Error('no bundle');
  [cluster, fileSet] = [made.cluster, first];
});

/** The user-data of the only control-plane node. */
async function userData(
  wish: Partial<UserDataSettings> = {},
  of: Awaited<ReturnType<typeof realCluster>> = { cluster, fileSets: [fileSet] },
): Promise<UserData> {
  const [node] = of.cluster.controlPlaneNodes;
  const [first] = of.fileSets;
  if (!node || !first) throw new Error('no node');
  const all: UserDataSettings = {
    ...{ format: 'cloud-config', provider: 'nocloud', compress: 'gzip', secrets: { kind: 'inline' }, own: [] },
    ...wish,
  };
  return userDataFor(of.cluster, node, first, all);
}

const own = (text: string) => readOwn('own', Buffer.from(text));
const SECRETS: readonly UserDataSettings['secrets'][] = [
  { kind: 'inline' },
  { kind: 'none' },
  { kind: 'fetch', url: 'https://example.com/{node}' },
];

describe.runIf(needTool('cloud-init'))('the schema of cloud-init', () => {
  /** Every cloud-config, decompressed and extracted from a MIME document with Python's parser, which cloud-init also uses. */
  const configsIn = (content: Buffer): readonly string[] => {
    const text = (content[0] === 0x1f ? gunzipSync(content) : content).toString();
    if (text.startsWith('#cloud-config\n')) return [text];
    const script = `import email, json, sys
json.dump([part.get_payload(decode=True).decode() for part in email.message_from_string(sys.stdin.read()).walk()
  if part.get_content_type() == 'text/cloud-config'], sys.stdout)`;
    const { status, stdout } = spawnSync('/usr/bin/python3', ['-c', script], { input: text, encoding: 'utf8' });
    expect(status).toBe(0);
    return JSON.parse(stdout) as readonly string[];
  };

  const check = (text: string): string => {
    const path = join(emptyDir(), 'user-data');
    writeFileSync(path, text);
    const { status, stdout, stderr } = spawnSync('cloud-init', ['schema', '-c', path], { encoding: 'utf8' });
    return status === 0 ? 'valid' : `${stdout}${stderr}`;
  };

  test('accepts all generated documents, with or without gzip and a user-supplied part', {
    timeout: 240_000,
  }, async () => {
    const texts = new Set<string>();
    for (const secrets of SECRETS)
      for (const compress of ['gzip', 'none'] as const)
        for (const added of [undefined, own(OWN_CONFIG), own(OWN_SCRIPT)]) {
          const { document } = await userData({ secrets, compress, own: added ? [added] : [] });
          expect(document.content[0] === 0x1f).toBe(compress === 'gzip');
          for (const text of configsIn(document.content)) texts.add(text);
        }
    expect(texts.size).toBeGreaterThan(6);
    for (const text of texts) expect(check(text)).toBe('valid');
    // it does detect errors
    expect(
      check(
        configsIn((await userData()).document.content)
          .join('')
          .replace(/permissions: .*/, 'permissions: 448'),
      ),
    ).not.toBe('valid');
  });

  test('contains each top-level key, which cloud-init 22.4 does not check', async () => {
    const found = spawnSync(
      '/usr/bin/python3',
      ['-c', 'import cloudinit.config.schema as s; print(s.get_schema_dir())'],
      {
        encoding: 'utf8',
      },
    ).stdout.trim();
    const name = readdirSync(found).find((each) => /^schema-cloud-config-v\d+\.json$/.test(each)) ?? '';
    const known = keysIn(JSON.parse(readFileSync(join(found, name), 'utf8')));
    expect(known).toContain('packages');
    for (const secrets of SECRETS) {
      for (const text of configsIn((await userData({ secrets })).document.content))
        for (const key of Object.keys(parse(text) as object)) expect(known).toContain(key);
    }
  });
});

/** The top-level keys that the schema allows: those that any module reads. */
function keysIn(schema: {
  readonly $defs: Readonly<Record<string, { readonly properties?: object }>>;
}): readonly string[] {
  return Object.entries(schema.$defs).flatMap(([name, { properties }]) =>
    name.startsWith('cc_') || name === 'base_config' ? Object.keys(properties ?? {}) : [],
  );
}

const machines: CloudMachine[] = [];
afterEach(() => {
  for (const machine of machines.splice(0)) machine.remove();
});

function machineWith({ document }: Pick<UserData, 'document'>): CloudMachine {
  const machine = cloudMachine(document.content, 'cp1');
  machines.push(machine);
  machine.systemctl();
  return machine;
}

test.runIf(canBoot())('a machine on which the UID of etcd belongs to another user does not change', async () => {
  const hardened = await realCluster(`${SINGLE}\nleastPrivilege: true`);
  const machine = machineWith(await userData({}, hardened));
  machine.write('etc/passwd', 'root:x:0:0::/root:/bin/sh\nmallory:x:232:232::/:/bin/sh\n');
  expect(machine.boot().output).toContain('UID 232 belongs to mallory');
  expect(placed(machine)).toEqual({});
});

/** Changed files below the directories that a bundle writes to. */
function placed(machine: CloudMachine): Readonly<Record<string, string>> {
  const all = ['/etc/kubernetes', '/etc/systemd/system/kubelet.service.d', '/var/lib/kubelet', '/var/lib/etcd'];
  const files = all.flatMap((dir) => Object.entries(machine.tree(dir))).filter(([, what]) => what.startsWith('file '));
  return Object.fromEntries(files);
}

function expectMaster(machine: CloudMachine): void {
  expect(placed(machine)).toEqual({
    ...filesOf(fileSet),
    '/etc/systemd/system/kubelet.service.d/30-user-data.conf': 'file 600 [Unit]\nWants=bootstrap-etcd-data.service\n',
  });
  for (const { path, mode } of fileSet.directories)
    expect(lstatSync(join(machine.dir, path)).mode & 0o7777, path).toBe(mode);
  for (const { path } of fileSet.files)
    expect(lstatSync(join(machine.dir, path)), path).toMatchObject({ uid: 0, gid: 0 });
  expect(machine.tree('/var/lib/bootstrap/revisions/1')['/var/lib/bootstrap/revisions/1/index']).toBe(
    `file 600 ${revisionIndex(fileSet)}`,
  );
  expect(machine.has('etc/bootstrap')).toBe(false);
  expect(machine.has('var/lib/cloud/scripts/per-boot/bootstrap')).toBe(false);
}

/** Files that other users can read, with their text. */
function readableByOthers(machine: CloudMachine): readonly (readonly [string, string])[] {
  return readdirSync(machine.dir, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile() && !entry.parentPath.includes('/.work'))
    .map((entry) => join(entry.parentPath, entry.name))
    .filter((path) => (lstatSync(path).mode & 0o044) !== 0 && !path.includes('/var/lib/cloud/seed/'))
    .map((path) => [path.slice(machine.dir.length), readFileSync(path, 'latin1')]);
}

/** Parts of the secrets, in each form in which they may be stored. */
function traces(): readonly string[] {
  const keys = fileSet.files.filter(({ sensitive }) => sensitive).map(({ content }) => content.toString('latin1'));
  const lines = keys.flatMap((text) =>
    text
      .split('\n')
      .filter((line) => /^[A-Za-z0-9+/]{60,}/.test(line))
      .slice(0, 1),
  );
  return [...lines, packPayload(fileSet).content.toString('base64').slice(1000, 1060)];
}

const ETCD_CHECK = [
  'root/etc/systemd/system/bootstrap-etcd-data.service',
  'root/etc/systemd/system/kubelet.service.d/30-user-data.conf',
  'root/var/lib/bootstrap/etcd-data.sh',
];

/** The directory must be inaccessible for other users before the first secret is written to it. */
function expectClosedFirst(events: ReturnType<CloudMachine['boot']>['events'], names: readonly string[]): void {
  const [first, ...others] = events;
  expect(first).toEqual({ kind: 'folder', path: '/etc/bootstrap', mode: 0o700 });
  expect(others.filter((event) => 'path' in event && event.path === '/etc/bootstrap')).toEqual([]);
  const made = events.flatMap((event) => (event.kind === 'made' ? [event.path] : []));
  expect([...new Set(made)].sort()).toEqual(
    ['install.sh', 'settings', ...names, ...ETCD_CHECK].map((name) => `/etc/bootstrap/${name}`).sort(),
  );
}

describe.runIf(canBoot())('a machine with the real cloud-init', { timeout: 240_000 }, () => {
  test.each(['readable', 'packed'] as const)(
    'gets the same files as from apply from %s user-data, and only once',
    async (layout) => {
      const machine = machineWith(await userData({ layout }));
      const isTraced = needTool('strace');
      const first = machine.boot(isTraced);
      if (isTraced)
        expectClosedFirst(
          first.events,
          layout === 'packed' ? ['payload'] : ['list', ...fileSet.files.map(({ path }) => `files${path}`)],
        );
      expect(first).toMatchObject({
        statuses: 'local: 0, init: 0, config: 0, final: 0',
        hostname: 'cp1',
        errors: [],
        systemctl: START,
      });
      expect(first.output).toContain(DONE);
      expect(first.console).toContain(`${DONE}\n`);
      expectMaster(machine);
      const readable = readableByOthers(machine);
      expect(readable.length).toBeGreaterThan(10);
      const secrets = traces();
      expect(secrets.length).toBeGreaterThan(5);
      for (const [path, text] of readable)
        for (const secret of secrets) expect(text.includes(secret), path).toBe(false);

      const second = machine.boot();
      expect(second).toMatchObject({ statuses: first.statuses, errors: [], systemctl: [], console: '' });
      expectMaster(machine);
      expect(machine.has('etc/bootstrap')).toBe(false);
    },
  );

  test('reports an error in its status, its output and on its console, and tries again at its next boot', async () => {
    const machine = machineWith(await userData());
    machine.systemctl('', 'not-found');
    const line = 'bootstrap: kubelet.service not found: install the kubelet in the image; nothing was changed\n';
    const failed = machine.boot();
    expect(failed).toMatchObject({ statuses: 'local: 0, init: 0, config: 0, final: 1', systemctl: [] });
    expect(failed.errors.join('\n')).toContain('scripts-user');
    expect(failed.output).toContain(line);
    expect(failed.console).toBe(line);
    expect(placed(machine)).toEqual({});

    machine.systemctl();
    const next = machine.boot();
    expect(next).toMatchObject({ statuses: 'local: 0, init: 0, config: 0, final: 0', errors: [], systemctl: START });
    expectMaster(machine);
  });

  test('continues at its next boot after a power failure during the first one', async () => {
    const machine = machineWith(await userData());
    machine.systemctl('[ "$1" != daemon-reload ] || kill -KILL $PPID');
    const cut = machine.boot();
    expect(cut.systemctl).toEqual(['stop kubelet.service', 'daemon-reload']);
    expect(cut.console).toBe('');
    machine.systemctl();
    const next = machine.boot();
    expect(next).toMatchObject({ statuses: 'local: 0, init: 0, config: 0, final: 0', errors: [] });
    expect(next.systemctl).toEqual(START.slice(1));
    expectMaster(machine);
  });

  test.each([
    ['debian', 'cp1.example.org', 'a name with dots'],
    ['rhel', 'cp1', 'a name without the domain that the cloud adds'],
  ])('gets the name of its node on %s: %s, %s', async (distro, name) => {
    const named = await realCluster(SINGLE.replaceAll('cp1', name));
    const machine = machineWith(await userData({}, named));
    const config = readFileSync(join(machine.dir, 'etc/cloud/cloud.cfg'), 'utf8');
    machine.write('etc/cloud/cloud.cfg', config.replace('distro: debian', `distro: ${distro}`));
    machine.write('var/lib/cloud/seed/nocloud/meta-data', 'instance-id: i-1\nlocal-hostname: cp1.example.org\n');
    expect(machine.boot()).toMatchObject({ hostname: name, errors: [], systemctl: START });
  });

  test('becomes a control-plane node even if its image keeps its own host name', async () => {
    const machine = machineWith(await userData());
    const config = readFileSync(join(machine.dir, 'etc/cloud/cloud.cfg'), 'utf8');
    machine.write('etc/cloud/cloud.cfg', `${config}preserve_hostname: true\n`);
    expect(machine.boot()).toMatchObject({ hostname: 'image', errors: [], systemctl: START });
    expectMaster(machine);
  });

  test("repeats the user's commands after a power failure during them, and then starts correctly", async () => {
    const commands = '#cloud-config\nruncmd: ["echo run >>/etc/theirs", "[ -e /etc/power ] || kill -KILL $PPID $$"]\n';
    const machine = machineWith(await userData({ own: [own(commands)] }));
    expect(machine.boot()).toMatchObject({ systemctl: [] });
    machine.write('etc/power', '');
    expect(machine.boot()).toMatchObject({ errors: [], systemctl: START });
    expect(machine.tree('/etc')['/etc/theirs']).toBe('file 644 run\nrun\n');
    expectMaster(machine);
    expect(machine.boot()).toMatchObject({ errors: [], systemctl: [] });
  });

  test("applies the user's cloud-config before it becomes a control-plane node", async () => {
    const machine = machineWith(await userData({ own: [own(OWN_CONFIG)] }));
    expect(machine.boot()).toMatchObject({
      statuses: 'local: 0, init: 0, config: 0, final: 0',
      errors: [],
      systemctl: START,
    });
    expectMaster(machine);
    const theirs = machine.tree('/etc');
    expect(theirs['/etc/theirs']).toBe('file 644 one\ntwo\n');
    expect(theirs['/etc/theirs-bootcmd']).toBe('file 644 theirs\n');
    expect(theirs['/etc/theirs-saw']).toContain('No such file or directory');
  });

  test("becomes a control-plane node even if the owner of a user's file does not exist", async () => {
    const theirs = own('#cloud-config\nwrite_files: [{path: /etc/theirs, owner: "newcomer:newcomer"}]\n');
    const machine = machineWith(await userData({ own: [theirs] }));
    expect(machine.boot().errors.join()).toContain('newcomer');
    expectMaster(machine);
  });

  test("becomes a control-plane node even if the user's script fails, and reports the failure", async () => {
    const machine = machineWith(await userData({ own: [own(OWN_SCRIPT)], compress: 'none' }));
    const { output, errors, systemctl } = machine.boot();
    expect(output).toMatch(/theirs ran before: ls: cannot access.*\n(?:.*\n)*bootstrap: all files are installed/);
    expect(errors.join('\n')).toContain('part-001');
    expect(systemctl).toEqual(START);
    expectMaster(machine);
  });

  test('waits with a disabled kubelet if its user-data contains no secrets', async () => {
    const machine = machineWith(await userData({ secrets: { kind: 'none' } }));
    const { output, errors, systemctl } = machine.boot();
    expect(errors).toEqual([]);
    expect(output).toContain('bootstrap: the kubelet waits for the secrets: run `bootstrap apply`\n');
    expect(systemctl).toEqual(['stop kubelet.service', 'disable kubelet.service']);
    expect(placed(machine)).toEqual(filesOf(withoutSecretFiles(fileSet)));
    expect(machine.has('etc/bootstrap')).toBe(false);
    const everything = readdirSync(machine.dir, { recursive: true, withFileTypes: true })
      .filter((entry) => entry.isFile())
      .map((entry) => readFileSync(join(entry.parentPath, entry.name), 'latin1'));
    for (const secret of traces()) expect(everything.some((text) => text.includes(secret))).toBe(false);
  });

  test('downloads what its user-data does not contain, and deletes it afterwards', async () => {
    if (!needTool('curl') || !needTool('openssl')) return;
    const secrets = { kind: 'fetch', url: 'https://example.com/' } as const;
    const { document, upload } = await userData({ secrets, compress: 'none' });
    if (!upload) throw new Error('nothing to upload');
    // the servers are in fetch.test.ts
    const path = join(emptyDir(), 'uploaded');
    writeFileSync(path, upload.sealed.content);
    const text = document.content.toString().replace(upload.url, `file://${path}`);
    const machine = machineWith({ document: { ...document, content: Buffer.from(text) } });
    expect(machine.boot()).toMatchObject({ errors: [], systemctl: START });
    expectMaster(machine);
    const key = upload.sealed.key.reveal();
    for (const [path, text] of readableByOthers(machine)) expect(text.includes(key), path).toBe(false);
  });
});
