import { isIPv6 } from 'node:net';
import { expect } from 'vitest';
import { kubectl, kubeJson } from '../support/kube.ts';
import { createObjects } from '../support/probe.ts';
import { until } from '../support/until.ts';

export type Family = 'IPv4' | 'IPv6';

interface Pod {
  readonly metadata: { readonly name: string };
  readonly spec: { readonly nodeName: string };
  readonly status: { readonly podIPs: readonly { readonly ip: string }[] };
}

const LABELS = { app: 'web' };
/** Many packets of the full size, so that a wrong MTU is noticed. */
const PAGE_BYTES = 100_000;

const familyOf = (address: string): Family => (isIPv6(address) ? 'IPv6' : 'IPv4');
const addressesOf = (pod: Pod) => pod.status.podIPs.map(({ ip }) => ip);

/** Starts a web server on each node. These pods stay for the life of the cluster. */
export async function deployWeb(): Promise<void> {
  const serve = `mkdir -p /www; head -c ${PAGE_BYTES} /dev/zero >/www/page; exec httpd -f -p 8080 -h /www`;
  const pod = {
    tolerations: [{ key: 'node-role.kubernetes.io/control-plane' }],
    terminationGracePeriodSeconds: 1,
    automountServiceAccountToken: false,
    containers: [{ name: 'web', image: 'busybox:1.37.0', command: ['sh', '-c', serve] }],
  };
  await createObjects({
    apiVersion: 'apps/v1',
    kind: 'DaemonSet',
    metadata: { name: 'web' },
    spec: { selector: { matchLabels: LABELS }, template: { metadata: { labels: LABELS }, spec: pod } },
  });
}

function fetchPage(address: string): string {
  const host = isIPv6(address) ? `[${address}]` : address;
  return `[ "$(timeout 5 wget -qO- 'http://${host}:8080/page' | wc -c)" = ${PAGE_BYTES} ] || echo no page from ${address}`;
}

/** @param server '' for the one in the pod's resolv.conf */
function resolve(service: string, address: string, server: string): string {
  const query = `nslookup -type=${isIPv6(address) ? 'aaaa' : 'a'} ${service}.default.svc.cluster.local. ${server}`;
  return `timeout 5 ${query} | grep -qx 'Address: ${address}' || echo no answer to ${query}`;
}

/**
 * In each address family, the pod of each node must reach all other pods and a Service, and resolve that Service at each DNS server.
 * The Service is new, because kube-proxy and CoreDNS keep serving old ones after they have lost the API.
 */
export async function expectTraffic(nodes: readonly string[], families: readonly Family[]): Promise<void> {
  const service = `web-${Date.now().toString(36)}`;
  await createObjects({
    apiVersion: 'v1',
    kind: 'Service',
    metadata: { name: service },
    spec: { selector: LABELS, ports: [{ port: 8080 }], ipFamilyPolicy: 'PreferDualStack' },
  });
  const clusterIPs: string[] = (await kubeJson('get', 'service', service)).spec.clusterIPs;
  expect(clusterIPs.map(familyOf)).toEqual(families);

  await until('pods reach each other, a Service and DNS', async () => {
    await kubectl('rollout', 'status', 'daemonset/web', '--timeout=60s');
    const pods: Pod[] = (await kubeJson('get', 'pods', '-l', 'app=web')).items;
    expect(pods.map(({ spec }) => spec.nodeName).sort()).toEqual([...nodes].sort());
    for (const pod of pods) expect(addressesOf(pod).map(familyOf)).toEqual(families);

    const dnsPods: Pod[] = (await kubeJson('get', 'pods', '-n', 'kube-system', '-l', 'k8s-app=kube-dns')).items;
    const servers = ['', ...dnsPods.flatMap(addressesOf)];
    const script = [
      ...[...pods.flatMap(addressesOf), ...clusterIPs, service].map(fetchPage),
      ...servers.flatMap((server) => clusterIPs.map((address) => resolve(service, address, server))),
    ].join('\n');
    for (const { metadata, spec } of pods)
      expect(await kubectl('exec', metadata.name, '--', 'sh', '-c', script), spec.nodeName).toBe('');
    return true;
  });
  await kubectl('delete', 'service', service);
}
