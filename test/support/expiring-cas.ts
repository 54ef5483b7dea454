import { randomBytes } from 'node:crypto';
import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { pkiInventory } from '../../src/pki/inventory.ts';
import { issueAuthority } from '../../src/pki/x509/x509.ts';
import { generateKey } from './keys.ts';
import { clusterOf } from './spec.ts';

const YEAR_MS = 365 * 86_400_000;

/**
 * Gives a cluster directory that was not applied yet CAs that really expire after this time.
 * @param paths of the CAs below `pki/`, such as `etcd/ca`
 * @returns that time, in milliseconds
 */
export async function useExpiringCas(dir: string, seconds: number, paths: readonly string[]): Promise<number> {
  const end = Date.now() + seconds * 1000;
  const cluster = clusterOf(readFileSync(join(dir, 'cluster.yaml'), 'utf8'), { trusted: true });
  for (const name of ['pki', 'nodes', 'admin.conf', 'super-admin.conf'])
    rmSync(join(dir, name), { recursive: true, force: true });
  for (const entry of pkiInventory(cluster).authorities.filter(({ path }) => paths.includes(path))) {
    const [key, path] = [await generateKey('ECDSA-P256'), join(dir, 'pki', entry.path)];
    mkdirSync(dirname(path), { recursive: true, mode: 0o700 });
    writeFileSync(`${path}.key`, key.reveal(), { mode: 0o600 });
    const issuing = { now: new Date(end - YEAR_MS), validity: YEAR_MS, serial: randomBytes(16) };
    writeFileSync(`${path}.crt`, await issueAuthority(entry, key, issuing));
  }
  return end;
}
