import { IDENTITY, type ProviderLists } from '../pki/secrets/encryption.ts';
import { ENCRYPTION_CONFIG } from '../render/layout.ts';
import type { AsyncRule, DataChange, ProcessChange, Rejection, Rule } from './rejection.ts';
import { apiServerFlag, runsApiServer } from './releases.ts';
import type { Running } from './running.ts';

/**
 * Rules for `spec.encryption`: each API server must be able to decrypt the stored data, and what the others write. A
 * "provider" is one encryption key or KMS plugin. `own-keys.ts` covers an EncryptionConfiguration that the user has
 * written.
 */

/** The path of the user's own EncryptionConfiguration. The one generated from spec.encryption is checked in more detail. */
export function ownEncryption(running: Pick<Running, 'processes'>): string | undefined {
  const file = encryptionFile(running);
  return file === ENCRYPTION_CONFIG ? undefined : file;
}

const encryptionFile = (running: Pick<Running, 'processes'>): string | undefined =>
  apiServerFlag(running, 'encryption-provider-config') || undefined;

/** Detects from the flag alone that spec.encryption is being added or removed, when the encryption keys cannot be read. */
export const encryptionFlag: Rule<ProcessChange> = ({ controlPlane }) =>
  controlPlane.flatMap(({ node, now, wanted }): readonly Rejection[] => {
    const encryptsNow = encryptionFile(now) === ENCRYPTION_CONFIG;
    const willEncrypt = encryptionFile(wanted) === ENCRYPTION_CONFIG;
    if (encryptsNow === willEncrypt || !runsApiServer(now)) return [];

    const what = willEncrypt ? 'does not encrypt its data yet' : 'could no longer read its encrypted data';
    return [{ field: 'spec.encryption', message: `${node}: kube-apiserver ${what}` }];
  });

type EncryptionChange = Pick<DataChange, 'encryption' | 'running' | 'retired' | 'isStored'>;

/**
 * During a rollout some kube-apiservers have the new files and some the old ones. Each must be able to decrypt what the others
 * write and everything stored in etcd. The phases of a key rotation ensure this (src/pki/secrets/encryption.ts: writingsIn). The
 * stored data is checked in etcd itself, because an etcd restore or a node rollback may have brought back old keys. A "retired"
 * provider is one that a rotation has removed.
 */
export const encryption: AsyncRule<EncryptionChange> = async (change) => {
  const apiServers = [...change.running].filter(([, each]) => runsApiServer(each));

  const problems: string[] = [];
  for (const [node, desiredLists] of change.encryption) {
    for (const [other, { encryption: currentLists }] of apiServers) {
      for (const resource of new Set([...desiredLists.keys(), ...currentLists.keys()])) {
        const desired = providersOf(desiredLists, resource);
        const current = providersOf(currentLists, resource);
        // `other` can be `node` itself, with the files that it has now
        const pair = { resource, node, desired, other, current };
        problems.push(...unreadableByOther(change, pair), ...(await unreadableByUpdated(change, pair)));
      }
    }
  }

  return [...new Set(problems)].map((message) => ({ field: 'spec.encryption', message }));
};

/** The providers of a resource during a rollout: `node` has the desired ones, `other` still its current ones. The first one writes. */
interface ProviderPair {
  readonly resource: string;
  readonly node: string;
  readonly desired: readonly string[];
  readonly other: string;
  readonly current: readonly string[];
}

/** An API server with the old files must be able to read what the updated one writes. */
function unreadableByOther(
  { running, retired }: EncryptionChange,
  { resource, node, desired, other, current }: ProviderPair,
): readonly string[] {
  const [newWriter = IDENTITY] = desired;
  const [oldWriter = IDENTITY] = current;
  if (current.includes(newWriter)) return [];

  // if some API server already writes with this provider, `other` has lost its files, and this change makes nothing worse
  const isWrittenAlready = [...running.values()]
    .filter(runsApiServer)
    .some((each) => providersOf(each.encryption, resource)[0] === newWriter);
  // if `other` writes with a retired key, it was restored from an old machine image, and the desired files fix it
  const hasOutdatedFiles = retired.has(oldWriter);
  if (isWrittenAlready || hasOutdatedFiles) return [];

  return [`${other} could not read ${resource} that ${node} writes (${newWriter})`];
}

/** The updated API server must be able to read the stored data, and what the other one still writes. */
async function unreadableByUpdated(
  { retired, isStored }: EncryptionChange,
  { resource, node, desired, other, current }: ProviderPair,
): Promise<readonly string[]> {
  const [oldWriter = IDENTITY] = current;
  const dropped = current.filter((provider) => !desired.includes(provider));

  const problems: string[] = [];
  const droppedWithData: string[] = [];
  for (const provider of dropped) {
    // if etcd cannot tell, every provider that is not retired is assumed to have data
    const hasData = (await isStored(resource, provider)) ?? !retired.has(provider);
    const mayStillWrite = provider === oldWriter && !retired.has(provider);
    if (hasData) droppedWithData.push(provider);
    else if (mayStillWrite) problems.push(`${node} could not read ${resource} that ${other} writes (${provider})`);
  }

  if (droppedWithData.length)
    problems.push(`${node} could not read ${resource} that are stored already (${droppedWithData.join(', ')})`);
  return problems;
}

const providersOf = (lists: ProviderLists, resource: string) => lists.get(resource) ?? [IDENTITY];
