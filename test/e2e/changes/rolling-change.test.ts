import { beforeAll, describe, expect, test } from 'vitest';
import type { Watched } from '../programs/watcher.ts';
import { bootstrap } from '../support/bootstrap.ts';
import { cloudBalancer } from '../support/cloud-balancer.ts';
import {
  edit,
  ensureClusterWith,
  must,
  NAMES,
  NO_SHUTDOWN_DELAY,
  toggleLogLevel,
  waitUntilHealthy,
} from '../support/cluster.ts';
import { figure, speedFigure } from '../support/figures.ts';
import { etcdMembers, kubeJson } from '../support/kube.ts';
import { inHost } from '../support/rig.ts';
import { withTestClients } from '../support/test-clients.ts';

/** Applies the edited cluster file while a client writes, and checks what must be true for every such change. */
async function applyUnderLoad(scenario: string, kubeconfig?: string) {
  const before = await etcdMembers();
  const apply = async () => must(await bootstrap('apply', '--yes'));
  const { did, written, watched: seen, followed, visited } = await withTestClients(apply, kubeconfig);
  const order = /One at a time: (.*)/.exec(did.stderr)?.[1]?.split(', ');
  figure(scenario, '`apply`, three control-plane nodes, one at a time', did.seconds, 's');
  for (const [, node, seconds] of did.stderr.matchAll(/^(\S+) +✓ .*\((\S+) s\)$/gm))
    figure(scenario, `  ${node} only`, Number(seconds), 's');
  figure(scenario, 'writes: sent, retried once, failed', `${written.writes}, ${written.retried}, ${written.failed}`);
  figure(scenario, 'new connections: made, failed', `${visited.visits}, ${visited.failed.length}`);
  figure(scenario, 'longest gap between two writes that succeeded', written.longestGap, 'ms');
  figure(scenario, 'fewest healthy etcd members at any time', seen.fewestMembers);
  figure(scenario, 'fewest ready API servers at any time', seen.fewestApis);
  figure(scenario, 'longest outage of an etcd member', longestOutage(seen, 'etcd'), 's');
  figure(scenario, 'longest outage of an API server', longestOutage(seen, 'api'), 's');
  expect(written, written.seen.join('\n')).toMatchObject({ failed: 0, kept: written.acknowledged });
  expect(seen.fewestMembers).toBeGreaterThanOrEqual(2);
  expect(seen.mostBroken, JSON.stringify(seen.changes)).toBeLessThanOrEqual(1);
  expect(order?.toSorted()).toEqual([...NAMES]);
  expect(order?.at(-1)).toBe(before.leader);
  expect(await bootstrap('plan', '-q')).toMatchObject({ status: 0 });
  return { ...did, seen, written, followed, visited };
}

/** Returns the longest outage in seconds. */
function longestOutage({ changes }: Watched, what: 'etcd' | 'api'): number {
  const stretches = NAMES.flatMap((node) => {
    let gone: number | undefined;
    return changes.flatMap(({ at, nodes }) => {
      const since = gone;
      gone = nodes[node]?.[what] ? undefined : (since ?? at);
      return since !== undefined && gone === undefined ? [at - since] : [];
    });
  });
  return Math.max(0, ...stretches);
}

/** The fastest way to make the kubelet restart the API server: it starts the new pod when the cgroup of the old one is removed. */
const RESTART = `
  pod=$(find /sys/fs/cgroup -type d -name "*$(grep -om1 'pod[0-9a-f]\\{32\\}' /proc/$(pgrep -xo kube-apiserver)/cgroup).slice" | head -n 1)
  [ -d "$pod" ] && cd /etc/kubernetes/manifests && mv kube-apiserver.yaml .restart || exit 1
  while [ -d "$pod" ]; do sleep 0.1; done
  sleep 0.5
  mv .restart kube-apiserver.yaml
  until curl -skf https://127.0.0.1:6443/readyz; do sleep 0.2; done`;

describe('a change is rolled out while a client writes every 50 ms', { timeout: 20 * 60_000 }, () => {
  beforeAll(() => ensureClusterWith(NO_SHUTDOWN_DELAY));

  test('a changed API server flag takes effect on every node', { tags: ['speed'] }, async () => {
    const flag = toggleLogLevel('apiServer');
    speedFigure('one kube-apiserver flag on all nodes', (await applyUnderLoad('API server flag')).seconds);
    for (const node of NAMES) {
      expect(await inHost(node, 'tr "\\0" " " < /proc/$(pgrep -xo kube-apiserver)/cmdline')).toContain(flag);
    }
  });

  test('a manual restart of the API servers, timed for comparison, loses no acknowledged write', {
    tags: ['speed'],
  }, async () => {
    const { did, written } = await withTestClients(async () => {
      const began = performance.now();
      for (const node of NAMES) await inHost(node, RESTART);
      return (performance.now() - began) / 1000;
    });
    speedFigure('restarting them in turn by moving their manifests', did);
    expect(written).toMatchObject({ kept: written.acknowledged });
    await waitUntilHealthy();
  });

  test('no request fails and no watch breaks when an API server flag changes behind a cloud-style load balancer', async () => {
    await ensureClusterWith({ 'spec.loadBalancer.shutdownDelay': undefined });
    const flag = toggleLogLevel('apiServer');
    const balancer = await cloudBalancer();
    try {
      const { written, followed, visited } = await applyUnderLoad(
        `${flag} behind a cloud’s load balancer`,
        balancer.kubeconfig,
      );
      expect(visited.failed).toEqual([]);
      // all clients send a request again if the server closed the connection at that moment (RFC 9112, section 9.3.1), and client-go if
      // the API server rejects it with `Retry-After` because it is shutting down
      const isRepeated = (seen: string) => /socket hang up|503 .*apiserver is shutting down/.test(seen);
      expect([...written.seen, ...followed.seen].filter((seen) => !isRepeated(seen))).toEqual([]);
      expect(followed).toMatchObject({ failed: 0, skipped: 0 });
      // when an API server shuts down, it closes its watches, and the clients continue with another API server
      expect(followed.ends.filter((end) => !end.endsWith('the server closed the watch'))).toEqual([]);
    } finally {
      balancer.stop();
    }
  });

  test('the etcd leader transfers its leadership before it restarts for a changed flag', async () => {
    edit({ 'spec.etcd.local.extraArgs': { 'snapshot-count': 20_000 } });
    const { stderr, seen } = await applyUnderLoad('etcd flag');
    expect(stderr).toMatch(/etcd leadership transferred to/);
    figure('etcd flag', 'checks (every 250 ms) without an etcd leader', seen.leaderless);
    expect(await etcdMembers()).toMatchObject({ healthy: 3 });
    for (const node of NAMES) {
      expect(await inHost(node, 'tr "\\0" " " < /proc/$(pgrep -xo etcd)/cmdline')).toContain('--snapshot-count=20000');
    }
  });

  test('a changed kubelet setting takes effect on every node', async () => {
    edit({ 'spec.kubelet.config.maxPods': 100 });
    await applyUnderLoad('kubelet field');
    for (const node of NAMES) {
      const { status } = await kubeJson('get', 'node', node);
      expect(status.capacity.pods).toBe('100');
    }
  });
});
