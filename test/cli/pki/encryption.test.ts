import { spawnSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { armor, Encrypter } from 'age-encryption';
import { describe, expect, test } from 'vitest';
import { newIdentity, open } from '../../../src/pki/age/age.ts';
import { readDecrypted } from '../../../src/pki/age/stream.ts';
import {
  BOOTSTRAP,
  bootstrapWith,
  clusterDir,
  emptyDir,
  filesOf,
  HA_OPTIONS,
  inGit,
  type Ran,
  snapshot,
} from '../../support/cli.ts';
import { secretsIn } from '../../support/secrets.ts';
import { unprotectedFile } from '../../support/spec.ts';
import { needTool } from '../../support/tools.ts';

// @module-tag slow: 40 s

const ann = await newIdentity();
const bob = await newIdentity();
const eve = await newIdentity();
const as = ({ secret }: typeof ann) => ({ BOOTSTRAP_AGE_IDENTITY: secret.reveal() });
const ONE = 'nodes: [{name: cp1, addresses: [10.0.0.11]}]';

/** As any other program for age does it. */
async function encryptedByOthers(text: string, recipient: string): Promise<string> {
  const encrypter = new Encrypter();
  encrypter.addRecipient(recipient);
  return armor.encode(await encrypter.encrypt(text));
}

function succeeds(ran: Ran): Ran {
  expect(ran.status, ran.stdout + ran.stderr).toBe(0);
  return ran;
}

/** In a process of its own: what was opened in another one is open there. */
const bootstrapProcessWith = (identity: string, cwd: string, ...args: readonly string[]) =>
  spawnSync(process.execPath, [BOOTSTRAP, ...args], {
    cwd,
    encoding: 'utf8',
    env: { ...process.env, BOOTSTRAP_AGE_IDENTITY: identity },
  });

/** An encrypted directory with a cluster, made by Ann. */
function encrypted(spec = ''): string {
  const dir = clusterDir(unprotectedFile(`${ONE}\n${spec}`));
  succeeds(bootstrapWith(as(ann), dir, 'pki', 'encrypt'));
  succeeds(bootstrapWith(as(ann), dir, 'init'));
  return dir;
}

/** A line out of the middle of each key; tokens as they are. */
async function secretsOf(dir: string): Promise<readonly string[]> {
  const files = filesOf(dir).filter((path) => /\.(key|token)\.age$/.test(path));
  const texts = await Promise.all(files.map((path) => open(readFileSync(join(dir, path), 'utf8'), [ann])));
  expect(texts).not.toContain(undefined);
  return texts.map((text = '') => text.split('\n')[text.startsWith('-----') ? 1 : 0] ?? '');
}

/** Files of a directory that hold one of them, or any private key. */
function plainFiles(dir: string, secrets: readonly string[]): readonly string[] {
  return filesOf(dir).filter((path) => {
    const text = readFileSync(join(dir, path), 'latin1');
    return text.includes('PRIVATE KEY') || secretsIn(text, secrets).length > 0;
  });
}

describe('an encrypted cluster directory', () => {
  test('never contains an unencrypted key, whatever commands are run', async () => {
    const dir = emptyDir();
    const out = emptyDir();
    const verbs: readonly (readonly string[])[] = [
      ['pki', 'encrypt'],
      [
        'init',
        ...HA_OPTIONS,
        '--set',
        'spec.pki.extendOnNodes=false',
        '--set',
        'spec.pki.encryption=age',
        '--set',
        'spec.serve.endpoint=pods.example.com:8443',
      ],
      ['certs', 'renew'],
      ['certs', 'export', 'etcd', '--out', out, '--remove-key', '--yes'],
      ['certs', 'csr', 'etcd/server', '--node', 'cp1', '--new-keys'],
      ['certs', 'import', out],
      ['certs', 'rotate-ca', 'all'],
      ['render', '--set', 'spec.apiServer.extraArgs.v=4'],
      ['user-data', '--secrets', 'none'],
      ['pki', 'rekey', '--recipient', bob.recipient],
      ['certs', 'check'],
    ];
    const seen = new Set<string>();
    for (const words of verbs) {
      const { stdout, stderr } = succeeds(bootstrapWith(as(ann), dir, ...words));
      for (const secret of await secretsOf(dir)) seen.add(secret);
      expect([...plainFiles(dir, [...seen]), ...plainFiles(out, [...seen])], words.join(' ')).toEqual([]);
      expect(secretsIn(stdout + stderr, [...seen])).toEqual([]);
    }
    expect(seen.size).toBeGreaterThan(2 * 35);
    expect(filesOf(out)).toEqual(['etcd/ca.crt', 'etcd/ca.key.age']);
  });

  test.runIf(needTool('strace'))(
    'never gets an unencrypted key, not even in a temporary file',

    () => {
      const written = (dir: string) => {
        const log = join(emptyDir(), 'writes');
        const strace = ['-f', '-s', '99', '-e', 'trace=write,writev,pwrite64,pwritev', '-o', log];
        const ran = spawnSync('strace', [...strace, process.execPath, BOOTSTRAP, 'init'], {
          cwd: dir,
          env: { ...process.env, ...as(ann) },
        });
        expect(ran.status).toBe(0);
        return readFileSync(log, 'utf8').match(/BEGIN (\w+ )*PRIVATE KEY|BEGIN AGE/g) ?? [];
      };
      const [plain, encrypted] = [clusterDir(unprotectedFile(ONE)), clusterDir(unprotectedFile(ONE))];
      succeeds(bootstrapWith(as(ann), encrypted, 'pki', 'encrypt'));
      expect(new Set(written(plain))).toEqual(new Set(['BEGIN EC PRIVATE KEY', 'BEGIN RSA PRIVATE KEY']));
      expect(new Set(written(encrypted))).toEqual(new Set(['BEGIN AGE']));
    },
  );

  test('can be rendered again without changing any file', () => {
    const dir = encrypted();
    const before = snapshot(dir);
    expect(succeeds(bootstrapWith(as(ann), dir, 'render')).stdout).toContain('nothing to change');
    expect(snapshot(dir)).toEqual(before);
  });

  test('can be created from an existing one and decrypted again, with the same keys', () => {
    const dir = clusterDir(unprotectedFile(ONE));
    succeeds(bootstrapWith({}, dir, 'init'));
    const before = snapshot(dir);
    expect(succeeds(bootstrapWith(as(ann), dir, 'pki', 'encrypt')).stdout).toMatch(/^encrypted \d+ keys for\n {2}age1/);
    expect(plainFiles(dir, [])).toEqual([]);
    expect(readFileSync(join(dir, '.gitignore'), 'utf8')).not.toContain('/pki/');
    succeeds(bootstrapWith(as(ann), dir, 'pki', 'decrypt'));
    expect(snapshot(dir)).toEqual(before);
  });

  test('hides its keys from git while it is decrypted, and an interrupted command can be resumed', () => {
    const dir = clusterDir(unprotectedFile(ONE));
    succeeds(bootstrapWith({}, dir, 'init'));
    const before = snapshot(dir);
    succeeds(bootstrapWith(as(ann), dir, 'pki', 'encrypt'));
    expect(inGit(dir)).toContain('pki/ca.key.age');
    // keys are in plain by then, what is rendered from them is not
    const blocker = join(dir, 'nodes/cp1/etc/kubernetes/pki/sa.key');
    mkdirSync(blocker);
    expect(bootstrapWith(as(ann), dir, 'pki', 'decrypt').status).toBe(1);
    expect(existsSync(join(dir, 'pki/ca.key'))).toBe(true);
    expect(inGit(dir)).toEqual(['.gitignore', 'cluster.yaml']);
    rmSync(blocker, { recursive: true });
    succeeds(bootstrapWith(as(ann), dir, 'pki', 'decrypt'));
    expect(snapshot(dir)).toEqual(before);
  });

  test('needs the cluster file to rewrite the copies of the keys', () => {
    const dir = emptyDir();
    writeFileSync(join(dir, 'prod.yaml'), unprotectedFile(ONE));
    succeeds(bootstrapWith({}, dir, 'init', '--file', 'prod.yaml'));
    const before = snapshot(dir);
    const { status, stderr } = bootstrapWith(as(ann), dir, 'pki', 'encrypt');
    expect([status, stderr]).toEqual([
      64,
      expect.stringMatching(/cluster\.yaml does not exist, .*\n {2}.*`--file FILE`/),
    ]);
    expect(snapshot(dir)).toEqual(before);
    succeeds(bootstrapWith(as(ann), dir, 'pki', 'encrypt', '--file', 'prod.yaml'));
    expect(plainFiles(dir, [])).toEqual([]);
  });

  test('can be added to git when no other file contains a key', async () => {
    const nodes = (...workers: readonly string[]) =>
      unprotectedFile(
        `nodes: [{name: cp1, addresses: [10.0.0.11]}, ${workers.map((name) => `{name: ${name}, role: worker, addresses: [10.0.0.2${name.slice(1)}]}`)}]`,
      );
    const dir = clusterDir(nodes('w1', 'w2'));
    succeeds(bootstrapWith({}, dir, 'init'));
    // of a node that leaves, by an editor that ends files with a line
    const former = join(dir, 'nodes/w2/etc/kubernetes/pki/kubelet/client.key');
    writeFileSync(former, `${readFileSync(former, 'utf8')}\n`);
    writeFileSync(join(dir, 'cluster.yaml'), nodes('w1'));
    const copies = ['pki/ca.key.bak', 'nodes/cp1/own.conf'].map((name) => join(dir, name));
    for (const copy of copies)
      writeFileSync(copy, readFileSync(join(dir, copy.endsWith('.bak') ? 'pki/ca.key' : 'admin.conf')));
    const mine = join(dir, 'age.txt');
    writeFileSync(mine, `# an identity\n${ann.secret.reveal()}\n`);
    const encrypt = () => bootstrapWith({ BOOTSTRAP_AGE_IDENTITY: 'age.txt' }, dir, 'pki', 'encrypt');
    const { status, stderr } = encrypt();
    expect([status, stderr]).toEqual([
      1,
      expect.stringMatching(
        /pki\/ca\.key\.bak contains an unencrypted key[\s\S]*own\.conf contains an unencrypted key/,
      ),
    ]);
    expect(existsSync(former)).toBe(false);
    expect(inGit(dir)).toEqual(['.gitignore', 'cluster.yaml']);
    for (const copy of copies) rmSync(copy);
    succeeds(encrypt());
    expect(inGit(dir)).toContain('pki/ca.key.age');
    expect(plainFiles(dir, []).filter((path) => inGit(dir).includes(path))).toEqual([]);
    expect(inGit(dir)).not.toContain('age.txt');
  });

  test('contains no unencrypted key, even if rendered files were changed or removed', () => {
    const dir = clusterDir(unprotectedFile(ONE));
    succeeds(bootstrapWith({}, dir, 'init'));
    const key = readFileSync(join(dir, 'pki/sa.key'), 'utf8');
    writeFileSync(join(dir, 'nodes/cp1/etc/kubernetes/pki/sa.key'), `${key}\n`);
    succeeds(bootstrapWith(as(ann), dir, 'pki', 'encrypt'));
    expect(plainFiles(dir, [])).toEqual([]);
    succeeds(bootstrapWith(as(ann), dir, 'pki', 'decrypt'));
    rmSync(join(dir, 'nodes'), { recursive: true });
    succeeds(bootstrapWith(as(ann), dir, 'pki', 'encrypt'));
    expect(plainFiles(dir, [])).toEqual([]);
  });

  test('reports what is needed without an identity, and still shows certificates', () => {
    const dir = encrypted();
    const { status, stderr } = bootstrapProcessWith('', dir, 'render');
    expect(status).toBe(64);
    expect(stderr).toContain('error: the keys in pki are encrypted, and no identity is configured\n');
    expect(stderr).toContain('BOOTSTRAP_AGE_IDENTITY=FILE');
    expect(bootstrapProcessWith('', dir, 'certs', 'check')).toMatchObject({ status: 0, stderr: '' });
    expect(bootstrapProcessWith('', dir, 'config', 'validate').status).toBe(0);
  });

  test('can be decrypted by added recipients, and no longer by removed ones', () => {
    const dir = encrypted();
    const render = (identity: typeof ann) => bootstrapProcessWith(identity.secret.reveal(), dir, 'render');
    expect(render(bob).stderr).toMatch(
      /pki\/admin\.key\.age and \d+ more are not encrypted for your identity, or damaged\n/,
    );
    succeeds(bootstrapWith(as(ann), dir, 'pki', 'rekey', '--recipient', bob.recipient));
    expect(render(bob).status).toBe(0);
    const list = join(dir, 'pki/recipients.txt');
    writeFileSync(list, readFileSync(list, 'utf8').replace(`${ann.recipient}\n`, ''));
    expect(render(bob).stderr).toMatch(/recipients\.txt has changed .* was removed\n.*`bootstrap pki rekey`/);
    expect(succeeds(bootstrapWith(as(bob), dir, 'pki', 'rekey')).stdout).toContain(
      `for\n  ${bob.recipient}\nno longer for\n  ${ann.recipient}\n`,
    );
    expect([render(ann).status, render(bob).status]).toEqual([1, 0]);
  });

  test('detects a recipient that was replaced in the list, and only accepts the new one if it is given by name', () => {
    const dir = encrypted();
    succeeds(bootstrapWith(as(ann), dir, 'pki', 'rekey', '--recipient', bob.recipient));
    const list = join(dir, 'pki/recipients.txt');
    writeFileSync(list, readFileSync(list, 'utf8').replace(bob.recipient, eve.recipient));
    const letIn = `\`bootstrap pki rekey --recipient ${eve.recipient}\``;
    const before = snapshot(dir);
    for (const words of [['render'], ['certs', 'renew'], ['pki', 'rekey'], ['pki', 'encrypt']]) {
      const { status, stderr } = bootstrapWith(as(ann), dir, ...words);
      expect([status, stderr], words.join(' ')).toEqual([76, expect.stringContaining(eve.recipient)]);
      expect(stderr).toContain(letIn);
    }
    expect(snapshot(dir)).toEqual(before);
    const { stdout } = succeeds(bootstrapWith(as(ann), dir, 'pki', 'rekey', '--recipient', eve.recipient));
    expect(stdout).toContain(`  ${eve.recipient}  (new)\nno longer for\n  ${bob.recipient}\n`);
    succeeds(bootstrapWith(as(eve), dir, 'render'));
  });

  test('rejects keys without a list of recipients, because a recipient could have been replaced', async () => {
    const dir = encrypted();
    succeeds(bootstrapWith(as(ann), dir, 'pki', 'rekey', '--recipient', bob.recipient));
    for (const path of filesOf(join(dir, 'pki')).filter((name) => name.endsWith('.age'))) {
      const file = join(dir, 'pki', path);
      writeFileSync(
        file,
        await encryptedByOthers((await open(readFileSync(file, 'utf8'), [ann])) ?? '', ann.recipient),
      );
    }
    const list = join(dir, 'pki/recipients.txt');
    writeFileSync(list, readFileSync(list, 'utf8').replace(bob.recipient, eve.recipient));
    const before = snapshot(dir);
    for (const words of [['render'], ['certs', 'renew'], ['pki', 'rekey']])
      expect(bootstrapWith(as(ann), dir, ...words), words.join(' ')).toMatchObject({
        status: 76,
        stderr: expect.stringContaining(`--recipient ${eve.recipient}`),
      });
    expect(snapshot(dir)).toEqual(before);
    writeFileSync(list, readFileSync(list, 'utf8').replace(eve.recipient, bob.recipient));
    succeeds(bootstrapWith(as(ann), dir, 'pki', 'rekey', '--recipient', bob.recipient));
    succeeds(bootstrapWith(as(bob), dir, 'render'));
  });

  test('rejects a list of recipients that was added to a directory with unencrypted keys', () => {
    const dir = clusterDir(unprotectedFile(ONE));
    succeeds(bootstrapWith({}, dir, 'init'));
    const list = join(dir, 'pki/recipients.txt');
    writeFileSync(list, `${eve.recipient}\n`);
    const before = snapshot(dir);
    for (const verb of ['encrypt', 'rekey'])
      expect(bootstrapWith(as(ann), dir, 'pki', verb)).toMatchObject({
        status: 76,
        stderr: expect.stringMatching(
          `not all keys have: ${eve.recipient}\n  if you do not know them, remove that file and run`,
        ),
      });
    expect(snapshot(dir)).toEqual(before);
    rmSync(list);
    succeeds(bootstrapWith(as(ann), dir, 'pki', 'encrypt'));
    expect(readFileSync(list, 'utf8')).not.toContain(eve.recipient);
  });

  test('does not accept a removed identity again', () => {
    const dir = encrypted();
    const list = join(dir, 'pki/recipients.txt');
    writeFileSync(list, `${readFileSync(list, 'utf8')}${eve.recipient}\n`);
    const both = { BOOTSTRAP_AGE_IDENTITY: `${ann.secret.reveal()}\n${eve.secret.reveal()}` };
    expect(bootstrapWith(both, dir, 'pki', 'rekey')).toMatchObject({
      status: 76,
      stderr: expect.stringContaining(`not all keys have: ${eve.recipient}`),
    });
  });

  test('suggests no command that another user wrote into the list of recipients', () => {
    const dir = encrypted();
    const list = join(dir, 'pki/recipients.txt');
    writeFileSync(list, `${readFileSync(list, 'utf8')}${eve.recipient}; touch pwned #\n`);
    for (const words of [['render'], ['pki', 'rekey'], ['pki', 'encrypt']]) {
      const { status, stderr } = bootstrapWith(as(ann), dir, ...words);
      expect([status, stderr], words.join(' ')).toEqual([
        76,
        expect.stringContaining('touch pwned #" is not an age recipient'),
      ]);
      expect(stderr).not.toContain('--recipient');
    }
  });

  test('encrypts new unencrypted keys, even if the list of recipients was changed', () => {
    const dir = encrypted();
    writeFileSync(join(dir, 'pki/own.key'), 'a key\n');
    const list = join(dir, 'pki/recipients.txt');
    writeFileSync(list, `${readFileSync(list, 'utf8')}${bob.recipient}\n`);
    const letIn = ['pki', 'rekey', '--recipient', bob.recipient];
    expect(bootstrapWith(as(ann), dir, 'pki', 'encrypt').stderr).toContain(`\`bootstrap ${letIn.join(' ')}\``);
    succeeds(bootstrapWith(as(ann), dir, ...letIn));
    expect(filesOf(join(dir, 'pki')).filter((path) => path.startsWith('own.key'))).toEqual(['own.key.age']);
    succeeds(bootstrapWith(as(bob), dir, 'render'));
  });

  test('encrypts and decrypts its etcd snapshots together with its keys', async () => {
    const dir = clusterDir(unprotectedFile(ONE));
    succeeds(bootstrapWith({}, dir, 'init'));
    const folder = join(dir, 'snapshots/automatic');
    mkdirSync(folder, { recursive: true });
    const content = randomBytes(3e6);
    writeFileSync(join(folder, 'a-2026-12-21T000412Z.db'), content);
    const present = () => filesOf(join(dir, 'snapshots')).filter((name) => name !== '.gitignore');
    const heldFor = async (identity: typeof ann) => {
      const pieces: Buffer[] = [];
      for await (const piece of readDecrypted(join(dir, 'snapshots', present()[0] ?? ''), async () => [identity]))
        pieces.push(piece);
      return Buffer.concat(pieces).equals(content);
    };
    expect(succeeds(bootstrapWith(as(ann), dir, 'pki', 'encrypt')).stdout).toContain(' keys and 1 etcd snapshot');
    expect(present()).toEqual(['automatic/a-2026-12-21T000412Z.db.age']);
    expect(await heldFor(ann)).toBe(true);
    await expect(heldFor(bob)).rejects.toThrow('is not encrypted for your identity, or damaged');
    succeeds(bootstrapWith(as(ann), dir, 'pki', 'rekey', '--recipient', bob.recipient));
    expect(await heldFor(bob)).toBe(true);
    succeeds(bootstrapWith(as(bob), dir, 'pki', 'decrypt'));
    expect(present()).toEqual(['automatic/a-2026-12-21T000412Z.db']);
    expect(readFileSync(join(folder, 'a-2026-12-21T000412Z.db')).equals(content)).toBe(true);
    expect(inGit(dir)).toEqual(['.gitignore', 'cluster.yaml']);
  });

  test('keeps all snapshots if one is damaged, and still encrypts or decrypts its keys', async () => {
    // `.age` also stands in the path
    const dir = join(emptyDir(), 'my.agency');
    const folder = join(dir, 'snapshots');
    mkdirSync(folder, { recursive: true });
    writeFileSync(join(dir, 'cluster.yaml'), unprotectedFile(ONE));
    succeeds(bootstrapWith({}, dir, 'init'));
    const complete = 'what etcd holds\n'.repeat(9000);
    const encrypted = await encryptedByOthers(complete, ann.recipient);
    const files = {
      'a-broken.db.age': encrypted.slice(0, 9000),
      'b-half.db': complete.slice(0, 1000),
      'b-half.db.age': encrypted,
      'c.db': complete,
      '.d.db.tmp-0123456789ab': 'still being taken',
    };
    for (const [name, text] of Object.entries(files)) writeFileSync(join(folder, name), text);
    const read = (name: string) => readFileSync(join(folder, name), 'utf8');
    const encrypt = bootstrapWith(as(ann), dir, 'pki', 'encrypt');
    expect(encrypt).toMatchObject({ status: 1, stdout: expect.stringContaining(' keys and 1 etcd snapshot') });
    expect(encrypt.stderr).toMatch(/b-half\.db and \S+b-half\.db\.age are two different snapshots/);
    expect(plainFiles(dir, [])).toEqual([]);
    expect(filesOf(folder)).toEqual(
      ['.gitignore', ...Object.keys(files)].sort().map((name) => name.replace(/^c.db$/, 'c.db.age')),
    );
    expect([read('b-half.db'), read('b-half.db.age')]).toEqual([complete.slice(0, 1000), encrypted]);
    expect(succeeds(bootstrapWith(as(ann), dir, 'render')).stderr).toMatch(
      /b-half\.db is not encrypted, although the keys are/,
    );

    const rekey = bootstrapWith(as(ann), dir, 'pki', 'rekey', '--recipient', bob.recipient);
    expect([rekey.status, rekey.stderr]).toEqual([
      1,
      expect.stringMatching(/a-broken\.db\.age: is not encrypted for your identity, or dam/),
    ]);
    const pieces: Buffer[] = [];
    for await (const piece of readDecrypted(join(folder, 'c.db.age'), async () => [bob])) pieces.push(piece);
    expect(Buffer.concat(pieces).toString()).toBe(complete);

    const before = snapshot(join(dir, 'pki'));
    expect(bootstrapWith(as(ann), dir, 'pki', 'decrypt')).toMatchObject({
      status: 1,
      stderr: expect.stringContaining('all keys are still encrypted'),
    });
    expect(snapshot(join(dir, 'pki'))).toEqual(before);
    for (const name of ['a-broken.db.age', 'b-half.db']) rmSync(join(folder, name));
    // as `etcd snapshot --out` leaves it
    writeFileSync(join(folder, 'e.db'), encrypted);
    succeeds(bootstrapWith(as(ann), dir, 'pki', 'decrypt'));
    expect(['b-half.db', 'c.db', 'e.db'].map(read)).toEqual([complete, complete, complete]);
  });

  test('reads an identity that was pasted with spaces around it', () => {
    const pasted = `# created: 2027-01-08\r\n  \r\n  ${ann.secret.reveal()} \r\n`;
    succeeds(bootstrapProcessWith(pasted, encrypted(), 'render'));
  });

  test('does not print an invalid identity path, because it may be a key', () => {
    const dir = encrypted();
    for (const given of [ann.secret.reveal().toLowerCase(), 'correct horse battery', 'x'.repeat(5000)]) {
      for (const words of [['render'], ['render', '--verbose']]) {
        const { status, stdout, stderr } = bootstrapProcessWith(given, dir, ...words);
        expect([status, stderr]).toEqual([
          64,
          expect.stringContaining('BOOTSTRAP_AGE_IDENTITY is not the path of a readable file'),
        ]);
        expect(stdout + stderr).not.toContain(given);
      }
    }
    expect(bootstrapProcessWith('pki', dir, 'render').stderr).toContain('BOOTSTRAP_AGE_IDENTITY: pki: ');
  });

  test('does not accept unencrypted keys or a lost list of recipients permanently', () => {
    const dir = encrypted();
    writeFileSync(join(dir, 'pki/own.key'), 'a key\n');
    const { status, stderr } = bootstrapWith(as(ann), dir, 'render');
    expect([status, stderr]).toEqual([
      76,
      expect.stringMatching(/^error: pki\/own\.key is not encrypted, .*\n {2}run `bootstrap pki encrypt`/),
    ]);
    succeeds(bootstrapWith(as(ann), dir, 'pki', 'encrypt'));
    expect(existsSync(join(dir, 'pki/own.key'))).toBe(false);
    succeeds(bootstrapWith(as(ann), dir, 'render'));
    rmSync(join(dir, 'pki/recipients.txt'));
    // who encrypts again would write a list without the others, who could still read what is there
    for (const words of [['render'], ['pki', 'encrypt']])
      expect(bootstrapWith(as(ann), dir, ...words)).toMatchObject({
        status: 76,
        stderr: expect.stringContaining('pki/recipients.txt is missing, though keys are'),
      });
    expect(existsSync(join(dir, 'pki/recipients.txt'))).toBe(false);
  });

  test('can be required by the cluster file, which then rejects unencrypted keys', () => {
    const dir = clusterDir(unprotectedFile(`${ONE}\npki: {encryption: age}`));
    const { status, stderr } = bootstrapWith({}, dir, 'init');
    expect([status, stderr]).toEqual([76, expect.stringMatching(/pki is not encrypted\n {2}`bootstrap pki encrypt`/)]);
    expect(existsSync(join(dir, 'pki'))).toBe(false);
  });

  test('writes user-data with keys only to a pipe, not to a file', () => {
    const dir = encrypted();
    expect(bootstrapWith(as(ann), dir, 'user-data')).toMatchObject({
      status: 76,
      stderr: expect.stringContaining('use a pipe: `--node cp1 --out -`'),
    });
    expect(succeeds(bootstrapWith(as(ann), dir, 'user-data', '--out', '-')).stdout).toContain('#cloud-config');
    const fetch = ['user-data', '--secrets', 'fetch', '--url', 'https://files.example.com/', '--out', '-'];
    const { stdout, stderr } = succeeds(bootstrapWith(as(ann), dir, ...fetch));
    const [, bundle = ''] = /upload user-data\/(\S+)/.exec(stderr) ?? [];
    expect(stdout).toContain(`https://files.example.com/${bundle}`);
    expect(filesOf(join(dir, 'user-data'))).toEqual(['.gitignore', '.sources.json', bundle]);
  });

  test.runIf(needTool('age'))('contains files that `age` can decrypt, and accepts identities of `age-keygen`', () => {
    const dir = clusterDir(unprotectedFile(ONE));
    const mine = join(dir, 'age.txt');
    spawnSync('age-keygen', ['-o', mine]);
    succeeds(bootstrapWith({ BOOTSTRAP_AGE_IDENTITY: mine }, dir, 'pki', 'encrypt'));
    succeeds(bootstrapWith({ BOOTSTRAP_AGE_IDENTITY: mine }, dir, 'init'));
    const opened = spawnSync('age', ['-d', '-i', mine, 'pki/ca.key.age'], { cwd: dir, encoding: 'utf8' });
    expect(opened).toMatchObject({ status: 0, stdout: expect.stringMatching(/^-----BEGIN EC PRIVATE KEY-----\n/) });
    // a file that was added manually
    const encrypted = ['-a', '-R', 'pki/recipients.txt', '-o', 'pki/ca.key.age'];
    spawnSync('age', encrypted, { cwd: dir, input: opened.stdout });
    expect(bootstrapProcessWith(mine, dir, 'render').stderr).toContain('pki/ca.key.age does not list its recipients');
    succeeds(bootstrapWith({ BOOTSTRAP_AGE_IDENTITY: mine }, dir, 'pki', 'rekey'));
    expect(bootstrapProcessWith(mine, dir, 'render').stdout).toContain('nothing to change');
  });

  test.runIf(needTool('kubectl'))('lets kubectl request the key for admin.conf, which contains none', () => {
    const dir = encrypted();
    const bin = emptyDir();
    const args = `pki credential admin --dir ${dir}`;
    const { stdout } = succeeds(bootstrapWith(as(ann), dir, ...args.split(' ')));
    const { status } = JSON.parse(stdout);
    expect(status.clientKeyData).toContain('PRIVATE KEY');
    writeFileSync(
      join(bin, 'bootstrap'),
      `#!/bin/sh\necho "$@" > ${bin}/asked\nexec ${process.execPath} ${BOOTSTRAP} "$@"\n`,
      {
        mode: 0o755,
      },
    );
    const kubectl = ['--kubeconfig', join(dir, 'admin.conf'), '--server', 'https://127.0.0.1:1', 'get', '--raw', '/'];
    const env = { ...process.env, ...as(ann), PATH: `${bin}:${process.env['PATH']}` };
    const ran = spawnSync('kubectl', kubectl, { env, encoding: 'utf8' });
    // it has its key, and then nobody answers
    expect(ran.stderr).toMatch(/refused/);
    expect(readFileSync(join(bin, 'asked'), 'utf8')).toBe(`${args}\n`);
  });
});
