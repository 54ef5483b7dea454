import { createHash } from 'node:crypto';
import { beforeAll, describe, expect, test } from 'vitest';
import { makeNodeFiles, type NodeFile, type NodeFiles } from '../../../src/node-files/node-files.ts';
import { type ExpiredInput, expiredOn } from '../../../src/rollout/plan/expired.ts';
import { pathsToRead } from '../../../src/rollout/plan/plan-node.ts';
import { type TestAuthority, testAuthority } from '../../support/probe-pki.ts';

const PKI = '/etc/kubernetes/pki';
const PATHS = [`${PKI}/etcd/server.crt`, `${PKI}/kubelet/client.crt`, `${PKI}/scheduler/client.crt`];
const OLD = { made: -40, validity: 30 };

let ours: TestAuthority;
let foreign: TestAuthority;
let valid: string;
let old: string;

beforeAll(async () => {
  [ours, foreign] = await Promise.all([testAuthority(), testAuthority()]);
  const issue = async (options: typeof OLD | undefined) => (await ours.issue(options)).certificate;
  [valid, old] = await Promise.all([issue(undefined), issue(OLD)]);
});

const file = (path: string, content: string): NodeFile => ({
  path,
  content: Buffer.from(content),
  mode: 0o644,
  owner: 'root:root',
  sensitive: false,
  effect: { kind: 'none' },
});

const sha256 = (content: string): string => createHash('sha256').update(content).digest('hex');

interface CheckResult {
  /** Files that differ from the bundle, by path. */
  readonly onNode?: Readonly<Record<string, string>>;
  readonly wanted?: Readonly<Record<string, string>>;
  readonly kubeletIdentity?: string;
  /** Days by which the node's clock is ahead of the local one. */
  readonly ahead?: number;
  /** Files that the node has extended. */
  readonly extended?: readonly string[];
}

function expired({ onNode = {}, wanted = {}, kubeletIdentity = '', ahead = 0, extended = [] }: CheckResult) {
  const fileSet: NodeFiles = makeNodeFiles(
    'cp1',
    [],
    [...PATHS.map((path) => file(path, wanted[path] ?? valid)), file(`${PKI}/ca-bundle.crt`, ours.ca)],
  );
  const text = ({ path, content }: NodeFile) => onNode[path] ?? content.toString();
  const states = fileSet.files.map(
    (each) => [each.path, { type: 'file', sha256: sha256(text(each)), mode: 0o644, owner: 'root:root' }] as const,
  );
  const facts: ExpiredInput['facts'] = { files: new Map(states), extended, clock: Date.now() + ahead * 86_400_000 };
  const kubelet = { active: 'active', enabled: 'enabled' };
  const paths = pathsToRead(fileSet, {
    ...facts,
    kubelet,
    index: [],
    manifests: [],
    current: 1,
    transaction: undefined,
  });
  const contents = new Map(paths.map((path) => [path, Buffer.from(onNode[path] ?? '')]));
  const { certificates, ...found } = expiredOn({ fileSet, facts, contents, kubeletIdentity });
  return {
    ...found,
    certificates: certificates.map(({ path }) => path.slice(PKI.length + 1)),
    read: [...contents.keys()],
  };
}

const everywhere = (content: string) => Object.fromEntries(PATHS.map((path) => [path, content]));
const nothing = { certificates: [], etcd: false, kubelet: undefined, wanted: [] };

test('an expired certificate in a revision is accepted if the node has extended it', () => {
  expect(expired({ wanted: everywhere(old) }).wanted).toHaveLength(PATHS.length);
  expect(expired({ wanted: everywhere(old), extended: PATHS })).toMatchObject(nothing);
});

describe('the client certificate that a kubelet has renewed itself', () => {
  test('is discarded if it is from a different CA than the desired one', async () => {
    const { certificate } = await foreign.issue();
    expect(expired({ kubeletIdentity: certificate }).isOfOtherCa).toBe(true);
    expect(expired({ kubeletIdentity: valid }).isOfOtherCa).toBeUndefined();
  });
});

describe('the expired certificates on a node', () => {
  test('no certificate is reported and no content is read if all files are as desired', () => {
    expect(expired({})).toEqual({ ...nothing, read: [] });
  });

  test('include the files, whether etcd is affected, and whether the kubelet can authenticate', () => {
    expect(expired({ onNode: everywhere(old) })).toEqual({
      certificates: ['etcd/server.crt', 'kubelet/client.crt', 'scheduler/client.crt'],
      etcd: true,
      kubelet: 'delivered',
      wanted: [],
      read: PATHS,
    });
    const scheduler = expired({ onNode: { [`${PKI}/scheduler/client.crt`]: old } });
    expect(scheduler).toMatchObject({ certificates: ['scheduler/client.crt'], etcd: false, kubelet: undefined });
  });

  test('include the certificate that the kubelet has renewed itself, if there is one', () => {
    expect(expired({ onNode: everywhere(old), kubeletIdentity: valid }).kubelet).toBeUndefined();
    expect(expired({ kubeletIdentity: old }).kubelet).toBe('own');
  });

  test('include desired files whose CA key is missing', () => {
    const all = everywhere(old);
    expect(expired({ onNode: all, wanted: all })).toMatchObject({ etcd: true, wanted: PATHS, read: [] });
  });

  test('do not include those of another CA with the same name, CA certificates and damaged files', async () => {
    const { certificate } = await foreign.issue(OLD);
    expect(expired({ onNode: everywhere(certificate) })).toMatchObject(nothing);
    expect(
      expired({ onNode: everywhere('-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n') }),
    ).toMatchObject(nothing);
    expect(expired({ ahead: 10_000 })).toMatchObject(nothing);
  });

  test('depend on the clock of the node, and do not include certificates that are not valid yet', async () => {
    const { certificate } = await ours.issue({ made: 20, validity: 30 });
    expect(expired({ onNode: everywhere(certificate) })).toMatchObject(nothing);
    expect(expired({ onNode: everywhere(old), ahead: -15 })).toMatchObject(nothing);
    expect(expired({ ahead: 40 })).toMatchObject({ etcd: true });
  });
});
