import { describe, expect, test } from 'vitest';
import { prometheusText } from '../../../src/cli/commands/certs/list.ts';
import type { CertificateRow } from '../../../src/health/certificates/inventory.ts';
import { type LiveInput, liveView } from '../../../src/health/certificates/live.ts';
import { onChange } from '../../../src/health/certificates/uses.ts';
import type { ClusterObservation } from '../../../src/health/checks/status/observe.ts';
import { statusOf } from '../../../src/health/checks/status/status-of.ts';
import { type CertificateSeen, type NodeState, unreachableNode } from '../../../src/health/state/node-state.ts';
import { pkiInventory } from '../../../src/pki/inventory.ts';
import type { ListedCertificate } from '../../../src/pki/list.ts';
import { type Certificate, readCertificate } from '../../../src/pki/x509/certificate.ts';
import { factsOf } from '../../../src/pki/x509/facts.ts';
import { expectExposition } from '../../support/exposition.ts';
import { testCluster } from '../../support/pki-clusters.ts';
import { DAY, ensure, temporaryDirectory } from '../../support/pki-tools.ts';
import { NOW as AT, certificate, nodeOf, reached, wellCluster } from '../../support/status-fixtures.ts';

const NOW = new Date();
const CRT = '/etc/kubernetes/pki/apiserver.crt';

const filesWith = (certificate: Certificate | undefined, path = CRT) =>
  new Map(certificate ? [[path, Buffer.from(certificate.pem)]] : []);

/** Two certificates for the same use, the first issued ten days before the second. */
async function issuedTwice() {
  const inventory = pkiInventory(testCluster());
  const certificates = await Promise.all(
    [new Date(NOW.getTime() - 10 * DAY), NOW].map(async (now) => {
      const { pki } = await ensure(inventory, temporaryDirectory(), { now });
      return readCertificate(pki.nodes.get('master-0')?.get('apiserver')?.certificate ?? '');
    }),
  );
  const [older, newer] = certificates;
  if (!older || !newer) throw new Error('two were issued');
  return { older, newer };
}

async function apiserver() {
  const { older, newer } = await issuedTwice();
  const listed: ListedCertificate = {
    name: 'apiserver',
    kind: 'leaf',
    node: 'master-0',
    authority: 'kubernetes',
    age: undefined,
    roles: [],
    path: 'pki/nodes/master-0/apiserver.crt',
    hasKey: true,
    state: 'ok',
    time: 'ok',
    problems: [],
    rejections: [],
    facts: factsOf(newer, { issuer: 'kubernetes CA' }),
  };
  const places = [{ path: CRT, sensitive: false, effect: { kind: 'none' } as const }];
  const row: CertificateRow = { ...listed, uses: [], places, change: undefined };
  const viewWith = (seen: Partial<NodeState> | undefined, facts = row.facts) => {
    const away = unreachableNode('master-0', 'no way there');
    const input: LiveInput = {
      rows: [facts === row.facts ? row : { ...row, facts }],
      nodes: [seen ? { ...away, contact: reached(), ...seen } : away],
      uses: new Map([
        ['master-0', [{ component: 'kube-apiserver', by: '--tls-cert-file', path: CRT, reloadSeconds: 60 }]],
      ]),
      placement: new Map(),
      digests: new Map(),
      cluster: testCluster(),
      trust: new Map(),
      issuerOf: () => ({ issuer: 'kubernetes CA' }),
      now: NOW.getTime(),
      within: undefined,
      certValidity: 365 * DAY,
    };
    return liveView(input);
  };
  const shows = (certificate: typeof older | string) =>
    ({ server: 'kube-apiserver', port: 6443, certificate }) as const;
  return { older, newer, row, viewWith, shows };
}

describe('the live view', () => {
  test('reports whether the node or the process has an outdated certificate', async () => {
    const { older, newer, row, viewWith, shows } = await apiserver();
    const agreementFor = (file: typeof older | undefined, shown: typeof older | string) =>
      viewWith({ contents: filesWith(file), served: [shows(shown)] }).agreements.get(row)?.text;
    expect(agreementFor(newer, newer)).toBe('same');
    expect(agreementFor(older, older)).toBe('the node has an older one');
    expect(agreementFor(newer, older)).toBe('the process still serves an older one');
    expect(agreementFor(older, newer)).toBe('the node has an older one, the process serves this one');
    expect(agreementFor(newer, 'connection refused')).toBe('same on the node, the process serves none');
    expect(agreementFor(undefined, newer)).toBe('the node has none, the process serves this one');
    expect(viewWith(undefined).agreements.get(row)?.text).toBe('the node is unreachable');
  });

  test('lists the certificate of a process with its expiry date if only the process is behind', async () => {
    const { older, newer, row, viewWith, shows } = await apiserver();
    const { served, differing } = viewWith({ contents: filesWith(newer), served: [shows(older)] });
    expect(served).toMatchObject([{ server: 'kube-apiserver', port: 6443, row, facts: { notAfter: older.notAfter } }]);
    expect(differing).toEqual([]);
  });

  test('calls a certificate different if it is neither older nor newer', async () => {
    const { older, newer, row, viewWith } = await apiserver();
    const agreementFor = (facts: CertificateRow['facts']) =>
      [...viewWith({ contents: filesWith(newer) }, facts).agreements.values()].map(({ text }) => text);
    expect(agreementFor(row.facts && { ...row.facts, fingerprint: 'x' })).toEqual(['the node has a different one']);
    expect(agreementFor(factsOf(older))).toEqual(['the node has a newer one']);
  });
});

describe('a CA', () => {
  /** In a bundle elsewhere on a worker than on a control-plane node; a standalone one has none of it. */
  async function trusted() {
    const { newer } = await issuedTwice();
    const { row: leaf } = await apiserver();
    const [onMaster, onPlain] = ['/etc/kubernetes/pki/ca-bundle.crt', '/etc/kubernetes/static-pods-ca/ca-bundle.crt'];
    const place = (path: string) => [{ path, sensitive: false, effect: { kind: 'none' } as const }];
    const row: CertificateRow = {
      ...leaf,
      ...{ name: 'kubernetes', kind: 'authority', node: undefined, roles: ['trusted'] },
      places: [...place(onMaster), ...place(onPlain)],
      facts: factsOf(newer, { issuer: 'itself' }),
    };
    const nodeWith = (node: string, path: string, certificate: typeof newer): NodeState => ({
      ...unreachableNode(node, ''),
      contact: reached({}, node),
      contents: filesWith(certificate, path),
    });
    const viewWith = (...seen: readonly NodeState[]) =>
      liveView({
        rows: [row],
        nodes: ['cp1', 'node01', 'node02'].map(
          (name) => seen.find(({ node }) => node === name) ?? unreachableNode(name, 'no way there'),
        ),
        uses: new Map(),
        placement: new Map([
          ['cp1', new Map([['bundle kubernetes', place(onMaster)]])],
          ['node01', new Map([['bundle kubernetes', place(onPlain)]])],
          ['node02', new Map()],
        ]),
        digests: new Map(),
        cluster: testCluster(),
        trust: new Map(),
        issuerOf: () => ({ issuer: 'itself', issuedBy: 'itself' }),
        now: NOW.getTime(),
        within: undefined,
        certValidity: 365 * DAY,
      });
    return { newer, row, viewWith, nodeWith, onMaster, onPlain };
  }

  test('is only checked on the nodes that should have it', async () => {
    const { newer, row, viewWith, nodeWith, onMaster, onPlain } = await trusted();
    const controlPlaneNode = nodeWith('cp1', onMaster, newer);
    const standalone = nodeWith('node02', '/etc/hosts', newer);
    expect(viewWith(controlPlaneNode, nodeWith('node01', onPlain, newer), standalone).agreements.get(row)?.text).toBe(
      'same',
    );
    expect(viewWith(controlPlaneNode, standalone).agreements.get(row)?.text).toBe('same on cp1');
    expect(viewWith(controlPlaneNode, nodeWith('node01', onMaster, newer)).agreements.get(row)?.text).toBe(
      `not in node01 ${onPlain}`,
    );
    expect(viewWith(standalone).agreements.get(row)?.text).toBe('the node is unreachable');
  });

  test('a CA that only a worker trusts is listed with its file', async () => {
    const { newer, viewWith, nodeWith, onPlain } = await trusted();
    const { older } = await issuedTwice();
    const { foreign } = viewWith(nodeWith('node01', onPlain, older));
    expect(foreign).toMatchObject([{ node: 'node01', kind: 'trusted', path: onPlain }]);
    expect(viewWith(nodeWith('node01', onPlain, newer)).foreign).toEqual([]);
  });
});

describe('the effect of changing files', () => {
  const file = (path: string, effect: Parameters<typeof onChange>[0][number]['effect']) => ({
    path,
    effect,
    sensitive: false,
  });
  const uses = [
    { component: 'kube-apiserver', by: '--tls-cert-file', path: '/a.crt', reloadSeconds: 60 },
    { component: 'kube-scheduler', by: '/s.conf', path: '/a.crt', reloadSeconds: 300 },
  ] as const;

  test('combines the restarts that each changed file requires', () => {
    const pods = file('/a.crt', { kind: 'pods', pods: ['kube-apiserver', 'etcd'], kubelet: true });
    const kubelet = file('/b.crt', { kind: 'kubelet' });
    expect(onChange([pods, kubelet], uses)).toMatchObject({
      kind: 'restart',
      text: 'restart etcd, kube-apiserver, kubelet',
    });
  });

  test('takes as long as the slowest process if nothing restarts', () => {
    expect(onChange([file('/a.crt', { kind: 'none' })], uses)).toMatchObject({ kind: 'reload', seconds: 300 });
    expect(onChange([file('/b.crt', { kind: 'none' })], uses).kind).toBe('nothing');
    expect(onChange([file('/a.crt', { kind: 'none' })], uses, true).kind).toBe('own');
  });
});

describe('the text for Prometheus', () => {
  test('escapes special characters in names, and contains each series once', async () => {
    const { row, older, newer } = await apiserver();
    const odd = 'O=a "b"\\c\nd';
    const rows = [newer, older].map((certificate) => ({ ...row, facts: factsOf(certificate, { issuer: odd }) }));
    const text = prometheusText({ cluster: { name: 'prod' }, rows, now: NOW, live: undefined });
    const [first, ...others] = expectExposition(text).get('bootstrap_certificate_not_after_seconds') ?? [];
    expect(others).toEqual([]);
    expect(first).toEqual({
      labels: { cluster: 'prod', node: 'master-0', name: 'apiserver', issuer: odd },
      value: older.notAfter / 1000,
    });
  });
});

describe('certificates in `status`', () => {
  const MONTHLY = { certValidity: 30 * DAY };
  const diagnosed = (certificates: readonly CertificateSeen[], more: Partial<ClusterObservation> = {}) => {
    const status = statusOf(wellCluster({ nodes: [nodeOf('cp1', { certificates })], ...more }), [], AT);
    const problem = status.problems.find(({ code }) => code.startsWith('certificate-'));
    return { status, problem };
  };

  test('count as expiring depending on the validity of new certificates, as in `render` and `certs list`', () => {
    const ends = (days: number, life?: number) =>
      diagnosed([certificate('cp1', 'apiserver', days, life)], MONTHLY).problem?.code;
    expect([ends(12), ends(8)]).toEqual([undefined, 'certificate-ending']);
    // signed elsewhere, for less than the cluster file asks for
    const short = certificate('cp1', 'apiserver', 15, 20);
    expect(diagnosed([short], { certValidity: 365 * DAY }).problem?.code).toBe('certificate-ending');
    // a CA has a life of its own
    expect(diagnosed([certificate('cp1', 'ca', 20, 3650)], MONTHLY).problem?.code).toBe('certificate-ending');
  });

  test('have the same names as in `certs renew`', () => {
    const files = ['scheduler/client', 'kubelet/client', 'etcd/server', 'apiserver-etcd-client', 'etcd/ca-bundle'];
    const { certificates } = diagnosed(files.map((file) => certificate('cp1', file))).status;
    expect(certificates.map(({ name }) => name).sort()).toEqual([
      'apiserver-etcd-client',
      'etcd/ca-bundle',
      'etcd/server',
      'kubelet',
      'scheduler',
    ]);
  });

  test('are not renewed if they expire with their CA', () => {
    const [ca, leaf] = [certificate('cp1', 'ca', 20, 3650), certificate('cp1', 'apiserver', 20)];
    expect(diagnosed([ca, leaf]).problem?.hint).toContain('plan a CA rotation');
    const onAll = ['cp1', 'cp2'].map((name) =>
      nodeOf(name, { certificates: [ca, certificate(name, 'apiserver', 20)] }),
    );
    const { problems } = statusOf(wellCluster({ nodes: onAll }), [], AT);
    const hints = problems.filter(({ code }) => code === 'certificate-ending').map(({ hint }) => hint);
    expect(hints).toHaveLength(3);
    for (const hint of hints) expect(hint).toContain('plan a CA rotation');
  });
});
