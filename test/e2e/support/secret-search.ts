import { execFileSync, spawnSync } from 'node:child_process';
import { createPrivateKey } from 'node:crypto';
import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type Identity, open } from '../../../src/pki/age/age.ts';
import { inBase64, searchTextsOf } from './certificates.ts';
import { CLUSTER, HOME, RIG, RIG_SCRIPTS } from './places.ts';

/** Disk image for everything that the administrator writes. In memory, every write reaches it immediately. */
const DISK_IMAGE = '/dev/shm/bootstrap-e2e-medium';
/** File with the texts to search for, one per line. They are not passed as arguments, because command lines are searched too. */
const SEARCH_FILE = join(HOME, 'marks');

/** Other directories of the administrator on that disk image. */
export const ADMIN_DIRS = { TMPDIR: 'tmp', XDG_RUNTIME_DIR: 'run', HOME: 'home' } as const;
export const adminDir = (name: string): string => join(CLUSTER, '.admin', name);

/** Mounts an empty disk image at the cluster directory. Deleted files can still be found in it. */
export function mountDiskImage(): void {
  unmountDiskImage();
  mkdirSync(CLUSTER, { recursive: true, mode: 0o700 });
  const make = 'truncate -s 400M "$1"; mkfs.ext4 -q -F -O ^has_journal "$1"; mount -o loop,sync,dirsync "$1" "$2"';
  execFileSync('sh', ['-ec', make, 'medium', DISK_IMAGE, CLUSTER]);
  for (const name of Object.values(ADMIN_DIRS)) mkdirSync(adminDir(name), { recursive: true, mode: 0o700 });
}

export function unmountDiskImage(): void {
  spawnSync('sh', ['-c', 'umount "$1"', 'medium', CLUSTER]);
  rmSync(DISK_IMAGE, { force: true });
}

/** Returns texts that identify a secret: unencoded, in base64 at any offset, and the private number of a key. */
function searchTextsOfSecret(text: string): readonly string[] {
  if (!text.includes('PRIVATE KEY')) {
    const bytes = Buffer.from(text.trim(), 'base64');
    return [text.trim(), ...inBase64(Buffer.from(text.trim())), bytes.toString('hex')];
  }
  const lines = text.split('\n').filter((line) => line.length === 64);
  // an EC key begins with its private part, an RSA key with its public part
  const line = lines[lines.length > 5 ? lines.length >> 1 : 0] ?? '';
  const secret = createPrivateKey(text).export({ format: 'jwk' }).d ?? '';
  const number = Buffer.from(secret, 'base64url').subarray(0, 32);
  return [...searchTextsOf(`${line}\n`, []), ...inBase64(number), number.toString('hex'), secret.slice(0, 40)];
}

/** All secrets that the cluster directory has ever contained, and the places where they were found unencrypted. */
export class SecretSearch {
  /** Name of the secret for each text. */
  readonly #marks = new Map<string, string>();
  readonly #opened = new Set<string>();
  readonly #lines = new Map<string, string>();
  readonly #identity: Identity;
  /** Processes with a secret in their command line or environment. */
  readonly inProcesses = new Set<string>();

  constructor(identity: Identity) {
    this.#identity = identity;
    this.know('the identity', identity.secret.reveal());
  }

  know(name: string, text: string): void {
    for (const mark of searchTextsOfSecret(text)) if (mark.length >= 20) this.#marks.set(mark, name);
  }

  get secrets(): number {
    return new Set(this.#marks.values()).size;
  }

  /** Decrypts new files of the cluster directory. */
  async learn(): Promise<void> {
    for (const path of readdirSync(join(CLUSTER, 'pki'), { recursive: true, encoding: 'utf8' })) {
      if (!/\.(key|token)\.age$/.test(path)) continue;
      let sealed: string;
      try {
        sealed = readFileSync(join(CLUSTER, 'pki', path), 'utf8');
      } catch {
        continue; // it has been deleted
      }
      if (this.#opened.has(sealed)) continue;
      const text = await open(sealed, [this.#identity]);
      if (text === undefined) throw new Error(`${path} cannot be decrypted`);
      this.#opened.add(sealed);
      this.know(`${path} ${this.#opened.size}`, text);
    }
  }

  /** Returns the names of the secrets that a text contains. */
  in(text: string): readonly string[] {
    return [...new Set([...this.#marks].flatMap(([mark, name]) => (text.includes(mark) ? [name] : [])))];
  }

  /** Searches all processes, including those of the hosts, until `isOver`, and decrypts new keys in the meantime. */
  async watch(isOver: () => boolean): Promise<void> {
    for (let i = 0; !isOver(); i++) {
      if (i % 5 === 0 && existsSync(join(CLUSTER, 'pki'))) await this.learn();
      this.searchProcesses();
      await new Promise((resolve) => setTimeout(resolve, 100));
    }
  }

  searchProcesses(): void {
    for (const pid of readdirSync('/proc').filter((name) => /^\d+$/.test(name))) {
      try {
        const line = readFileSync(`/proc/${pid}/cmdline`, 'latin1');
        if (this.#lines.get(pid) === line) continue;
        this.#lines.set(pid, line);
        const names = this.in(`${line}\0${readFileSync(`/proc/${pid}/environ`, 'latin1')}`);
        if (names.length) this.inProcesses.add(`${names.join()}: ${line.replaceAll('\0', ' ').slice(0, 200)}`);
      } catch {
        // the process has exited
      }
    }
  }

  /** Returns the secrets that were ever written to the administrator's disk, including deleted files. */
  onDisk(): readonly string[] {
    return this.#named(this.#search('grep -aoF -f "$MARKS" "$MEDIUM" | sort -u'));
  }

  /** Returns the files on the disk and in the memory of a host that contain a secret, without the data of etcd. */
  onHost(host: string, only = /./): readonly string[] {
    const upper = join(RIG, 'hosts', host, 'upper');
    const files = this.#search(
      [
        `grep -rlF -D skip --exclude-dir='member*' --exclude-dir=journal -f "$MARKS" ${upper}`,
        `"$RIGCTL" exec ${host} grep -rlF -D skip --exclude-dir=rootfs -f - /run /tmp /dev/shm <"$MARKS"`,
      ].join('; '),
      only,
    );
    return files.map((file) => file.replace(upper, ''));
  }

  inJournal(host: string): readonly string[] {
    return this.#named(
      this.#search(`"$RIGCTL" exec ${host} journalctl -q --no-pager -o export | grep -aoF -f "$MARKS" | sort -u`),
    );
  }

  #named(marks: readonly string[]): readonly string[] {
    return [...new Set(marks.map((mark) => this.#marks.get(mark) ?? mark))];
  }

  /** @param only searches only for secrets with such names */
  #search(command: string, only = /./): readonly string[] {
    const marks = [...this.#marks].flatMap(([mark, name]) => (only.test(name) ? [mark] : []));
    writeFileSync(SEARCH_FILE, `${marks.join('\n')}\n`, { mode: 0o600 });
    const env = {
      ...process.env,
      LC_ALL: 'C',
      RIG,
      MARKS: SEARCH_FILE,
      MEDIUM: DISK_IMAGE,
      RIGCTL: join(RIG_SCRIPTS, 'rig'),
    };
    const { stdout, stderr, status } = spawnSync('sh', ['-c', command], { env, encoding: 'utf8', maxBuffer: 2 ** 28 });
    // 2: a file was deleted during the search
    if (![0, 1, 2].includes(status ?? -1)) throw new Error(`${command}: status ${status}\n${stderr}`);
    return stdout.split('\n').filter(Boolean);
  }
}
