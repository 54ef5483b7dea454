import { afterAll, beforeAll, expect, test } from 'vitest';
import { type ClusterChange, loadOwnKeys } from '../../../src/rollout/evidence/cluster-change.ts';
import { rejectionsOf } from '../../../src/rollout/evidence/evidence.ts';
import { judgeRollback } from '../../../src/rollout/evidence/rollback.ts';
import { runningWith } from '../../../src/rules/running.ts';
import type { Json } from '../../../src/util/json.ts';
import { changeBetween } from '../../rules/change.ts';
import { type State, type States, startStates } from '../../support/field-changes.ts';
import { aescbc, KEY_FILE, ownEncryptionSpec } from '../../support/own-keys.ts';

const SINGLE = { kubernetesVersion: 'v1.36.2', nodes: [{ name: 'cp1', addresses: ['10.0.0.11'] }] };

let states: States;
beforeAll(async () => {
  states = await startStates(SINGLE);
});
afterAll(() => states.end());

function runningIn({ fileSets: [fileSet] }: State) {
  if (!fileSet) throw new Error('the cluster has no node');
  return loadOwnKeys(runningWith(fileSet), { agent: { read: async () => new Map() }, fileSet });
}

/** The change of a healthy single node between these fields of `spec`. */
async function compare(before: object, after: object) {
  const render = (spec: object) => states.next({ ...states.document, spec: { ...SINGLE, ...spec } } as Json);
  const [from, to] = [await render(before), await render(after)];
  const [now, wanted] = [await runningIn(from), await runningIn(to)];
  const controlPlane = [{ node: 'cp1', now, wanted, etcdData: [], isRollback: false }];
  return { change: { ...changeBetween(from, to), controlPlane, running: new Map([['cp1', now]]) }, now, wanted };
}

const keys = (...names: readonly string[]) => ownEncryptionSpec(names.map((name) => aescbc(name)));
const reloaded = (...names: readonly string[]) =>
  ownEncryptionSpec(
    names.map((name) => aescbc(name)),
    { flags: { 'encryption-provider-config-automatic-reload': 'true' } },
  );
const pods = (podSubnet: string) => ({ networking: { podSubnet } });
const MISTYPED = ownEncryptionSpec([aescbc('a', 'typo')]);
const WILDCARD = ownEncryptionSpec([aescbc('a')], { resources: ['*.*'] });
const STRICT = ownEncryptionSpec([aescbc('a')], { last: [] });
const DECRYPTS = ownEncryptionSpec([{ identity: {} }, aescbc('a')], { last: [] });
const KMS = { kms: { apiVersion: 'v2', name: 'vault', endpoint: 'unix:///etc/kubernetes/pki/kms.sock' } };
const ISSUERS = ['https://new.example.com', 'https://kubernetes.default.svc.cluster.local'];
const EMULATED = { kubernetesVersion: 'v1.36.2', upgrade: { from: 'v1.35.3' } };

const KEEPS_KEYS = { keyFile: KEY_FILE, rejections: [], isInUse: false };
const rejected = (text: string) => ({ rejections: expect.arrayContaining([expect.stringContaining(text)]) });

test.each<[string, object, object, object?]>([
  ['a flag is unrestricted', keys('a'), { ...keys('a'), scheduler: { extraArgs: { v: 4 } } }],
  ['a key that only decrypts is unrestricted', keys('a'), keys('a', 'b')],
  ['a new order of keys is unrestricted', keys('a', 'b'), keys('b', 'a')],
  [
    'a new endpoint is unrestricted',
    {},
    { controlPlaneEndpoint: '10.0.0.10:6443', loadBalancer: { type: 'kube-vip' } },
  ],
  ['an upgrade with emulation is unrestricted', { kubernetesVersion: 'v1.35.3' }, EMULATED],
  ['an unused pod range is unrestricted', pods('10.244.0.0/16'), pods('10.244.0.0/15')],
  [
    'a key that encrypts keeps the file',
    keys('a'),
    keys('b', 'a'),
    { ...KEEPS_KEYS, prefixes: expect.arrayContaining(['k8s:enc:aescbc:v1:b:']) },
  ],
  ['more resources keeps the file, but not for earlier data', keys('a'), WILDCARD, { ...KEEPS_KEYS, prefixes: [] }],
  ['a first file that only decrypts is unrestricted', {}, DECRYPTS],
  ['a first KMS plugin depends on etcd', {}, ownEncryptionSpec([KMS]), { etcdDecides: true }],
  ['a KMS plugin with an upgrade does not', EMULATED, ownEncryptionSpec([KMS]), { etcdDecides: false }],
  ['a reloaded key keeps the file in any case', reloaded('a'), reloaded('b', 'a'), { ...KEEPS_KEYS, isInUse: true }],
  ['the first key is rejected', {}, keys('a'), rejected('aescbc:a')],
  ['a KMS plugin is rejected', keys('a'), ownEncryptionSpec([KMS, aescbc('a')]), rejected('kms:vault')],
  [
    'a token issuer is rejected',
    {},
    { apiServer: { extraArgs: { 'service-account-issuer': ISSUERS } } },
    rejected('new.example.com'),
  ],
  ['an upgrade without emulation is rejected', { kubernetesVersion: 'v1.35.3' }, {}, rejected('downgraded')],
  ['the end of an emulation is rejected', EMULATED, {}, rejected('no longer emulates')],
  ['a pod range in use is rejected', pods('10.244.0.0/23'), pods('10.244.0.0/16'), rejected('w1 has 10.244.3.0/24')],
])('the rollback of %s', async (_, before, after, expected) => {
  const { change, now, wanted } = await compare(before, after);
  const guards = await judgeRollback(change, { node: 'cp1', previous: now, updated: new Map([['cp1', wanted]]) });
  expect(guards).toEqual(expected ? expect.objectContaining(expected) : {});
});

const UNUSED = { isStored: async () => false };
const UNKNOWN = { isStored: async () => undefined };
const DOWN = { readyApis: new Set<string>() };
const ROLLBACK = { rollback: {}, networking: undefined };
const SAME_RUN = { ...ROLLBACK, rollback: { isSameRun: true } };

test.each<readonly [string, boolean, object, object, Partial<ClusterChange>]>([
  ['removing the key that encrypts', true, keys('b', 'a'), keys('a'), UNUSED],
  ['removing it from an API server that has never worked', false, keys('b', 'a'), keys('a'), { ...UNUSED, ...DOWN }],
  ['removing it while the cluster is down', true, keys('b', 'a'), keys('a'), { ...UNKNOWN, ...DOWN }],
  ['removing an old key that is in use', true, keys('b', 'a'), keys('b'), {}],
  ['removing an unused key', false, keys('b', 'a'), keys('b'), UNUSED],
  ['removing an old key with an external etcd', false, keys('b', 'a'), keys('b'), UNKNOWN],
  ['removing it by a rollback', true, keys('b', 'a'), keys('b'), { ...UNKNOWN, ...ROLLBACK }],
  ['undoing the run that added it to decrypt', false, keys('b', 'a'), keys('b'), { ...UNKNOWN, ...SAME_RUN }],
  ['undoing the run that added it to encrypt', true, keys('a', 'b'), keys('b'), { ...UNKNOWN, ...SAME_RUN, ...DOWN }],
  ['a rollback that removes a file which decrypts data', true, DECRYPTS, {}, ROLLBACK],
  ['another secret for the same name', true, keys('a'), MISTYPED, {}],
  ['correcting a mistyped secret', false, MISTYPED, keys('a'), DOWN],
  ['encrypting without `identity` for existing Secrets', true, {}, STRICT, {}],
  ['encrypting without it if none exist', false, {}, STRICT, UNUSED],
  ['replacing resources by a wildcard', false, keys('a'), WILDCARD, {}],
  ['a rollback to a pod subnet that is too small', true, pods('10.244.0.0/16'), pods('10.244.0.0/23'), ROLLBACK],
  ['a rollback to another Service address', true, {}, { networking: { serviceSubnet: '10.32.0.0/16' } }, ROLLBACK],
  ['a rollback after a change of the members', true, {}, {}, { rollback: { hasNewMembers: true } }],
])('%s is rejected: %s', async (_, isRejected, before, after, state) => {
  const { change } = await compare(before, after);
  expect(await rejectionsOf({ ...change, ...state })).toHaveLength(isRejected ? 1 : 0);
});
