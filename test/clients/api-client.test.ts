import { createServer, type IncomingMessage, type RequestListener, type ServerResponse } from 'node:http';
import { beforeAll, describe, expect, onTestFinished, test, vi } from 'vitest';
import { openApi } from '../../src/clients/api-client.ts';
import { podsOn, watchObjects } from '../../src/clients/api-watch.ts';
import { removedApis } from '../../src/health/checks/upgrade-findings.ts';
import { componentHealth, healthOf, kubeletHealth, readyz } from '../../src/health/components/component-health.ts';
import { mirrorPodOf, mirrorPods } from '../../src/health/pods/mirror-pod.ts';
import { nameOf } from '../../src/kubernetes/api/manifest.ts';
import { checkResult, waitFor } from '../../src/util/wait.ts';
import { type TestAuthority, testAuthority } from '../support/probe-pki.ts';
import { httpsServer, listening } from '../support/probe-servers.ts';

// @module-tag slow: 10 s

let authority: TestAuthority;
beforeAll(async () => {
  authority = await testAuthority();
});

async function api(listener: RequestListener) {
  const [leaf, client] = await Promise.all([authority.issue(), authority.issue()]);
  const reach = await httpsServer({ leaf, clientCa: authority.ca }, listener);
  const opened = openApi({
    reach,
    identity: '10.0.0.11',
    ca: authority.ca,
    cert: client.certificate,
    key: client.key,
    what: 'the apiserver of cp1',
  });
  onTestFinished(() => opened.close());
  return opened;
}

const status = (code: number, reason: string, message: string) =>
  JSON.stringify({ kind: 'Status', apiVersion: 'v1', status: 'Failure', message, reason, code });

const bodyOf = async (request: IncomingMessage) => Buffer.concat(await request.toArray()).toString();

describe('the API', () => {
  test('returns an object, or undefined if it does not exist', async () => {
    const client = await api((request, answer) => {
      if (request.url?.endsWith('/there')) return void answer.end('{"kind":"ConfigMap","data":{}}');
      answer.writeHead(404).end(status(404, 'NotFound', 'configmaps "gone" not found'));
    });
    expect(await client.get('/api/v1/namespaces/x/configmaps/there')).toMatchObject({ kind: 'ConfigMap' });
    expect(await client.get('/api/v1/namespaces/x/configmaps/gone')).toBeUndefined();
    expect(await client.delete('/api/v1/namespaces/x/configmaps/gone')).toBe(false);
  });

  test('gets valid requests for server-side apply', async () => {
    const seen: string[] = [];
    const client = await api(async (request, answer) => {
      seen.push(`${request.method} ${request.url} ${request.headers['content-type']} ${await bodyOf(request)}`);
      answer.end('{"kind":"X"}');
    });
    await client.apply('/a', { kind: 'Ü' }, 'bootstrap');
    expect(seen).toEqual(['PATCH /a?fieldManager=bootstrap application/apply-patch+yaml {"kind":"Ü"}']);
  });

  test('reports its reason for rejecting a request', async () => {
    const message = 'Apply failed with 1 conflict: conflict with "kubeadm": .data.x';
    const client = await api((_, answer) => void answer.writeHead(409).end(status(409, 'Conflict', message)));
    await expect(client.apply('/a', {}, 'bootstrap')).rejects.toMatchObject({
      problem: 'http',
      message: `the apiserver of cp1: it responds to PATCH /a with 409: ${message}`,
    });
  });

  test('returns long lists page by page', async () => {
    const client = await api((request, answer) => {
      const mark = new URL(request.url ?? '', 'http://x').searchParams.get('continue');
      const page = mark ? { items: [{ n: 2 }] } : { metadata: { continue: 'a b&c' }, items: [{ n: 1 }] };
      answer.end(JSON.stringify(page));
    });
    expect(await client.list('/api/v1/nodes')).toEqual([{ n: 1 }, { n: 2 }]);
  });

  test('lists the Nodes of a large cluster with many images', async () => {
    const names = Array.from({ length: 600 }, (_, i) => `w${i}`);
    const images = 'x'.repeat(17_800);
    const client = await api((request, answer) => {
      const { searchParams } = new URL(request.url ?? '', 'http://x');
      const [from, limit] = [Number(searchParams.get('continue')), Number(searchParams.get('limit'))];
      const items = names.slice(from, from + limit).map((name) => ({ metadata: { name }, images }));
      const next = from + limit < names.length ? String(from + limit) : '';
      answer.end(JSON.stringify({ metadata: { continue: next }, items }));
    });
    expect((await client.list('/api/v1/nodes')).map(nameOf)).toEqual(names);
  });

  test('may return metrics of any length, of which only some lines are kept', async () => {
    const client = await api((_, answer) => {
      for (let i = 0; i < 10; i++) answer.write(`apiserver_request_total{x="${'é'.repeat(200)}"} 1\n`.repeat(2500));
      answer.write('apiserver_requested_deprecated_apis{group="",removed_release="1.37",');
      answer.end('resource="widgets",version="v1"} 1\n');
    });
    expect(await removedApis(client, 37)).toEqual(['widgets v1']);
  });

  test('cannot return an endless list', async () => {
    const page = JSON.stringify({ metadata: { continue: 'on' }, items: [], more: 'x'.repeat(7 << 20) });
    const client = await api((_, answer) => void answer.end(page));
    await expect(client.list('/api/v1/pods')).rejects.toMatchObject({
      message: 'the apiserver of cp1: its list of /api/v1/pods is too long',
    });
  });

  test.each([
    ['broken JSON', 200, '{"kind":'],
    ['an empty answer', 200, ''],
    ['a list where an object belongs', 200, '[]'],
  ])('is not trusted if it returns %s', async (_, code, text) => {
    const client = await api((_request, answer) => void answer.writeHead(code).end(text));
    await expect(client.get('/a')).rejects.toMatchObject({ problem: 'answer' });
  });

  test('a 404 response is an error unless it reports that the object is missing', async () => {
    const client = await api((_, answer) => void answer.writeHead(404).end('404 page not found'));
    await expect(client.get('/a')).rejects.toMatchObject({ problem: 'http' });
  });
});

describe('readiness', () => {
  const verbose =
    '[+]ping ok\n[-]etcd failed: reason withheld\n[-]poststarthook/rbac failed: reason withheld\nreadyz check failed\n';

  test('lists the failing checks', async () => {
    const client = await api((request, answer) => {
      if (request.url === '/readyz?verbose=true') return void answer.writeHead(500).end(verbose);
      answer.end('ok');
    });
    expect(await readyz(client)).toEqual({
      ok: false,
      failing: ['etcd', 'poststarthook/rbac'],
      seen: 'not ready: etcd, poststarthook/rbac',
    });
  });

  test.each([
    ['hangs on every read', undefined, 'reports ready, but cannot read from etcd: '],
    ['fails every read', 504, 'reports ready, but cannot read (status 504)'],
  ])('is not reported for an API server that %s, because its etcd is unavailable', async (_, code, seen) => {
    const client = await api((request, answer) => {
      if (request.url?.startsWith('/readyz')) return void answer.end('ok');
      if (code !== undefined) answer.writeHead(code).end('{}');
    });
    const health = await readyz(client, { seconds: 0.5 });
    expect(health).toMatchObject({ ok: false, failing: [] });
    expect(health.seen).toContain(seen);
  });

  test('accepts the status 200, 401, 403 or 404 as the response to a read', async () => {
    for (const code of [200, 401, 403, 404]) {
      const client = await api((request, answer) => {
        answer.writeHead(request.url?.startsWith('/readyz') ? 200 : code).end('{}');
      });
      expect(await readyz(client), String(code)).toEqual({ ok: true, failing: [], seen: 'ok' });
    }
  });

  test('returns a reason if no server responds, and throws if interrupted', async () => {
    const { certificate, key } = await authority.issue();
    const nobody = openApi({
      reach: { host: '127.0.0.1', port: 1 },
      identity: 'x',
      ca: authority.ca,
      cert: certificate,
      key,
    });
    expect(await readyz(nobody)).toEqual({ ok: false, failing: [], problem: 'refused', seen: 'connection refused' });
    await expect(readyz(nobody, { signal: AbortSignal.abort(new Error('enough')) })).rejects.toThrow('enough');
  });

  test('is not reported if the API server rejects the credentials', () => {
    expect(healthOf(403, status(403, 'Forbidden', 'x'), 'not ready').seen).toBe('not ready (status 403)');
  });

  test('the controller-manager, scheduler and kubelet are checked without verifying their certificates', async () => {
    const own = await (await testAuthority('self')).issue({ dnsNames: ['localhost'] });
    const answers = [[200, 'ok'] as const, [500, '[-]leaderElection failed: reason withheld\n'] as const];
    const reach = await httpsServer({ leaf: own }, (_, answer) => {
      const [code, text] = answers.shift() ?? [404, ''];
      answer.writeHead(code).end(text);
    });
    expect((await componentHealth('the scheduler of cp1', reach)).ok).toBe(true);
    expect((await componentHealth('the scheduler of cp1', reach)).seen).toBe('unhealthy: leaderElection');
    const plain = await listening(createServer((_, answer) => void answer.end('ok')));
    expect((await kubeletHealth({ node: 'cp1', forward: async () => plain }, 1, new AbortController().signal)).ok).toBe(
      true,
    );
    expect((await componentHealth('x', plain)).seen).toMatch(/^it does not support TLS/);
  });
});

describe('a mirror pod', () => {
  const pod = {
    kind: 'Pod',
    metadata: {
      name: 'etcd-cp1',
      uid: 'u',
      annotations: { 'kubernetes.io/config.hash': 'h', 'bootstrap/inputs-digest': 'd' },
    },
    status: {
      phase: 'Running',
      conditions: [
        { type: 'Initialized', status: 'True' },
        { type: 'Ready', status: 'True' },
      ],
      containerStatuses: [
        {
          name: 'etcd',
          restartCount: 2,
          state: { running: { startedAt: '2026-01-01T00:00:00Z' } },
          lastState: { terminated: { exitCode: 1, reason: 'Error', finishedAt: '2026-01-01T00:00:00Z' } },
        },
      ],
    },
  };

  test('shows what is running, and how the container terminated before', async () => {
    const client = await api((request, answer) => {
      if (request.url === '/api/v1/namespaces/kube-system/pods/etcd-cp1') return void answer.end(JSON.stringify(pod));
      answer.writeHead(404).end(status(404, 'NotFound', 'x'));
    });
    const found = await mirrorPods(client, ['etcd-cp1', 'etcd-cp2', 'default/etcd-cp1']);
    expect([...found.keys()]).toEqual(['etcd-cp1']);
    expect(found.get('etcd-cp1')).toEqual({
      labels: {},
      annotations: pod.metadata.annotations,
      ready: true,
      phase: 'Running',
      restarts: 2,
      waitingReason: undefined,
      waitingMessage: undefined,
      lastTermination: { exitCode: 1, reason: 'Error', message: '' },
      startedAt: '2026-01-01T00:00:00Z',
      configHash: 'h',
      isDeleted: false,
    });
  });

  test('the status of a mirror pod that is not ready is read from the kubelet, if the kubelet has the same pod', async () => {
    const late = {
      ...pod,
      spec: { nodeName: 'cp1' },
      status: { ...pod.status, conditions: [{ type: 'Ready', status: 'False' }] },
    };
    const readyIn = async (own: unknown) => {
      const client = await api((request, answer) => {
        if (request.url === '/api/v1/namespaces/kube-system/pods/etcd-cp1')
          return void answer.end(JSON.stringify(late));
        if (request.url === '/api/v1/nodes/cp1/proxy/pods') return void answer.end(JSON.stringify({ items: [own] }));
        answer.writeHead(404).end(status(404, 'NotFound', 'not found'));
      });
      return (await mirrorPods(client, ['etcd-cp1'])).get('etcd-cp1')?.ready;
    };
    expect(await readyIn(pod)).toBe(true);
    expect(await readyIn({ ...pod, metadata: { annotations: { 'kubernetes.io/config.hash': 'other' } } })).toBe(false);
    expect(await readyIn({})).toBe(false);
  });

  test('the status is read from the kubelet if the mirror pod could not be replaced while the API server was unavailable', async () => {
    const digest = (of: string) => ({ 'bootstrap/manifest-digest': of });
    const made = (name: string, of: string) => ({
      ...pod,
      metadata: { namespace: 'kube-system', name, annotations: digest(of) },
    });
    const client = await api((request, answer) => {
      if (request.url?.endsWith('/pods/kube-scheduler-cp1'))
        return void answer.end(JSON.stringify(made('kube-scheduler-cp1', 'old')));
      if (request.url === '/api/v1/nodes/cp1/proxy/pods') {
        const items = [made('kube-scheduler-cp1', 'new'), made('etcd-cp1', 'new')];
        return void answer.end(JSON.stringify({ items }));
      }
      answer.writeHead(404).end(status(404, 'NotFound', 'not found'));
    });
    const found = async (of: string) => {
      const pods = ['kube-scheduler-cp1', 'etcd-cp1'].map((name) => ({ name, digest: of }));
      const names = pods.map(({ name }) => name);
      const seen = await mirrorPods(client, names, { node: 'cp1', pods });
      return names.map((name) => seen.get(name)?.annotations['bootstrap/manifest-digest']);
    };
    expect(await found('new')).toEqual(['new', 'new']);
    expect(await found('another')).toEqual(['old', undefined]);
  });

  test('shows why a crashing container is waiting', () => {
    const [container] = pod.status.containerStatuses;
    const crashing = {
      ...pod,
      status: {
        phase: 'Running',
        conditions: [{ type: 'Ready', status: 'False' }],
        containerStatuses: [
          { ...container, state: { waiting: { reason: 'CrashLoopBackOff', message: 'back-off 10s' } } },
        ],
      },
    };
    expect(mirrorPodOf(crashing)).toMatchObject({
      ready: false,
      waitingReason: 'CrashLoopBackOff',
      lastTermination: { exitCode: 1 },
      startedAt: undefined,
    });
  });

  test('is not ready if it is being deleted or has no status yet', () => {
    const leaving = { ...pod, metadata: { ...pod.metadata, deletionTimestamp: '2026-01-01T00:00:00Z' } };
    expect(mirrorPodOf(leaving)).toMatchObject({ ready: false, isDeleted: true });
    expect(mirrorPodOf({ metadata: { uid: 'u' } })).toMatchObject({ ready: false, restarts: 0, phase: '' });
  });
});

describe('a watch', () => {
  /** An API server that lists objects, and keeps watches open. */
  async function watchedApi() {
    const watches = new Map<string, ServerResponse>();
    const client = await api(({ url = '' }, answer) => {
      if (!url.includes('watch=true')) return void answer.end('{"metadata":{"resourceVersion":"42"},"items":[]}');
      answer.flushHeaders();
      watches.set(decodeURIComponent(url), answer);
      answer.on('close', () => watches.delete(decodeURIComponent(url)));
    });
    return { client, watches };
  }

  function start(...args: Parameters<typeof watchObjects>) {
    const ended = new AbortController();
    onTestFinished(() => ended.abort());
    const onChange = vi.fn();
    return { onChange, ended, isWatching: watchObjects(...args)?.(onChange, ended.signal) };
  }

  const soon = { timeout: 10_000 };

  test('reports each change after the current version of the objects, and is closed at the end', async () => {
    const { client, watches } = await watchedApi();
    const { onChange, ended, isWatching } = start(client, ['/api/v1/nodes/cp1', podsOn('CP1')]);
    await expect
      .poll(() => [...watches.keys()].sort(), soon)
      .toEqual([
        '/api/v1/nodes?fieldSelector=metadata.name=cp1&watch=true&resourceVersion=42',
        '/api/v1/pods?fieldSelector=spec.nodeName=cp1&watch=true&resourceVersion=42',
      ]);
    expect(isWatching?.()).toBe(true);
    onChange.mockClear();
    for (const answer of watches.values()) answer.write('{"type":"MODIFIED","object":{}}\n');
    await expect.poll(() => onChange.mock.calls.length, soon).toBe(2);
    ended.abort();
    await expect.poll(() => watches.size, soon).toBe(0);
  });

  test('watching many objects causes no Node.js warning', async () => {
    const { client, watches } = await watchedApi();
    const warn = vi.spyOn(process, 'emitWarning');
    onTestFinished(() => warn.mockRestore());
    const nodes = Array.from({ length: 16 }, (_, i) => `/api/v1/nodes/w${i}`);
    start(client, nodes);
    await expect.poll(() => watches.size, soon).toBe(16);
    expect(warn).not.toHaveBeenCalled();
  });

  test('moves to the next API server if it breaks', async () => {
    const [first, second] = [await watchedApi(), await watchedApi()];
    const servers = [first, second].map(({ client }) => ({ api: async () => client }));
    const { isWatching } = start(servers, ['/api/v1/nodes/cp1']);
    await expect.poll(() => first.watches.size, soon).toBe(1);
    for (const answer of first.watches.values()) answer.destroy();
    await expect.poll(() => second.watches.size, soon).toBe(1);
    expect(isWatching?.()).toBe(true);
  });

  test('a wait still ends if the API server rejects the watch', async () => {
    const client = await api((_, answer) => answer.writeHead(403).end(status(403, 'Forbidden', 'no')));
    let checks = 0;
    const check = async () => checkResult(++checks < 4 ? ['not registered'] : []);
    const options = { seconds: 4, signal: new AbortController().signal };
    expect(await waitFor(check, { ...options, watch: watchObjects(client, ['/api/v1/nodes/cp1']) })).toEqual([]);
  });
});
