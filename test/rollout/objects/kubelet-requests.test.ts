import { describe, expect, test } from 'vitest';
import { pkiInventory } from '../../../src/pki/inventory.ts';
import { kubeletRequests } from '../../../src/rollout/objects/kubelet-requests.ts';
import type { JsonMap } from '../../../src/util/json.ts';
import { openssl } from '../../support/pki-tools.ts';
import { clusterOf, specOf } from '../../support/render-fixtures.ts';
import { needTool } from '../../support/tools.ts';
import { listing } from '../../support/typed-reads.ts';

const INVENTORY = pkiInventory(
  clusterOf(specOf(1, { controlPlaneEndpoint: 'api.example.com:6443', kubelet: { serverCertificates: true } })),
);

const node = (name: string, ...addresses: readonly string[]): JsonMap => ({
  metadata: { name },
  status: {
    addresses: [{ type: 'Hostname', address: name }, ...addresses.map((address) => ({ type: 'InternalIP', address }))],
  },
});
/** The kubelet of w1 controls the addresses in its status. */
const NODES = [
  node('cp1', '10.0.0.11'),
  node(
    'w1',
    '10.0.0.21',
    'fd00::21',
    '10.0.0.11',
    '10.0.0.22',
    '10.96.0.1',
    '127.0.0.1',
    'api.example.com',
    'web.prod.svc',
    'API.example.com',
    '*.example.com',
    'kubernetes.default.SVC',
    'api.example.com.',
    'W1.Example.com',
  ),
  node('w2', '10.0.0.22'),
];

const SUBJECT = '/O=system:nodes/CN=system:node:w1';
const OWN = 'DNS:w1,IP:10.0.0.21,IP:fd00::21';

function request({
  names = OWN,
  subject = SUBJECT,
  spec = {},
  more = {},
  created = '1',
  args = [] as readonly string[],
} = {}): JsonMap {
  const key = ['-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:P-256', '-nodes', '-keyout', '/dev/null'];
  const extension = names ? ['-addext', `subjectAltName=${names}`] : [];
  const text = openssl(['req', '-new', ...key, '-subj', subject, ...extension, ...args]);
  return {
    metadata: { name: `csr-${created}`, creationTimestamp: created },
    spec: {
      signerName: 'kubernetes.io/kubelet-serving',
      username: 'system:node:w1',
      groups: ['system:nodes', 'system:authenticated'],
      usages: ['digital signature', 'server auth'],
      request: Buffer.from(text).toString('base64'),
      ...spec,
    },
    ...more,
  };
}

const listRequests = (...requests: readonly JsonMap[]) =>
  kubeletRequests({ list: listing((path) => (path.endsWith('/nodes') ? NODES : requests)) }, INVENTORY);
const problem = async (requested: JsonMap) => {
  const found = await listRequests(requested);
  expect(found).toHaveLength(1);
  return found[0]?.problem;
};

describe.runIf(needTool('openssl'))('a serving certificate request of a kubelet', () => {
  test('is approved if it contains only names and addresses of its own node', async () => {
    expect(await problem(request())).toBeUndefined();
    const usages = ['key encipherment', 'digital signature', 'server auth'];
    expect(await problem(request({ names: 'IP:10.0.0.21', spec: { usages } }))).toBeUndefined();
    expect(await problem(request({ names: 'DNS:W1.Example.com' }))).toBeUndefined();
  });

  test.each([
    ['of another node', 'IP:10.0.0.22'],
    ['of a control-plane node', 'IP:10.0.0.11'],
    ['of the API within the cluster', 'IP:10.96.0.1'],
    ['by which the API is known there', 'DNS:kubernetes.default.svc'],
    ['of the API for everybody', 'DNS:api.example.com'],
    ['of the API in capitals', 'DNS:API.example.com'],
    ['of the API with a dot after it', 'DNS:api.example.com.'],
    ['for the API among others', 'DNS:*.example.com'],
    ['of a Service', 'DNS:web.prod.svc'],
    ['of a Service in capitals', 'DNS:kubernetes.default.SVC'],
    ['of every machine', 'IP:127.0.0.1'],
    ['that nobody has', 'DNS:w1.example.org'],
    ['for many', 'DNS:*'],
    ['of another kind', 'URI:spiffe://cluster/w1'],
  ])('is rejected with a name %s, even if the Node lists it', async (_, names) => {
    expect(await problem(request({ names: `${OWN},${names}` }))).toMatch(
      /^it requests .*, which does not belong to w1 only$/,
    );
  });

  test.each([
    ['another node', '/O=system:nodes/CN=system:node:w2'],
    ['an administrator', '/O=system:masters/CN=system:node:w1'],
    ['one of two groups', '/O=system:nodes/O=system:masters/CN=system:node:w1'],
    ['two', '/O=system:nodes/CN=system:node:w2/CN=system:node:w1'],
  ])('is rejected if its subject is not exactly its node (%s)', async (_, subject) => {
    expect(await problem(request({ subject }))).toBe('it requests a different name');
  });

  test.each([
    ['to log in with it', { spec: { usages: ['digital signature', 'client auth'] } }, 'other usages than a serving'],
    [
      'to do both',
      { spec: { usages: ['client auth', 'digital signature', 'server auth'] } },
      'other usages than a serving',
    ],
    ['to be a CA', { args: ['-addext', 'basicConstraints=critical,CA:TRUE'] }, 'it requests more than names'],
    ['without a name', { names: '' }, 'it requests no names'],
    ['for a user that is not a node', { spec: { username: 'eve' } }, 'eve is not a node of this cluster'],
    ['as a node that is not there', { spec: { username: 'system:node:w9' } }, 'w9 is not a node of this cluster'],
    ['as a user with a node’s name', { spec: { groups: ['system:authenticated'] } }, 'is not a node of this cluster'],
    ['with something that is no request', { spec: { request: 'eA==' } }, 'it contains no signing request'],
  ])('is rejected if it is requested %s', async (_, requested, message) => {
    expect(await problem(request(requested))).toContain(message);
  });

  test('only the latest pending request of each kubelet is considered, and requests for other signers are ignored', async () => {
    const decided = { more: { status: { conditions: [{ type: 'Denied' }] } } };
    const client = { spec: { signerName: 'kubernetes.io/kube-apiserver-client-kubelet' } };
    const found = await listRequests(
      request({ created: '2' }),
      request({ created: '1' }),
      request({ ...decided, created: '3' }),
      request({ ...client, created: '4' }),
    );
    expect(found.map(({ object }) => object['metadata'])).toEqual([{ name: 'csr-2', creationTimestamp: '2' }]);
  });
});
