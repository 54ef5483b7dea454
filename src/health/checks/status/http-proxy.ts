import { bypassesProxy } from '../../../kubernetes/values/no-proxy.ts';
import type { NodeFiles } from '../../../node-files/node-files.ts';
import { serverIn } from '../../../render/credentials/kubeconfig.ts';
import { KUBELET_KUBECONFIG } from '../../../render/layout.ts';
import { type Finding, finding } from '../../causes/table.ts';
import type { NodeState } from '../../state/node-state.ts';

/** The host of the API, if the running kubelet connects to it through an HTTP proxy. */
export function proxiedApiHost({ machine }: NodeState, desired: NodeFiles | undefined): string | undefined {
  const [record] = machine.get('kubelet-http-proxy') ?? [];
  if (!record) return undefined;

  const [noProxy = ''] = record;
  const kubeconfig = desired?.files.find(({ path }) => path === KUBELET_KUBECONFIG);
  const server = serverIn(kubeconfig?.content.toString() ?? '');
  return server && !bypassesProxy(server.host, noProxy) ? server.host : undefined;
}

/** A proxy may be able to reach the API, so it is only suspected if a healthy kubelet does not report. */
export function httpProxyFindings(seen: NodeState, desired: NodeFiles | undefined): readonly Finding[] {
  if (!seen.health.kubelet?.ok || seen.heartbeat?.kind !== 'silent' || seen.object === 'missing') return [];

  const host = proxiedApiHost(seen, desired);
  return host === undefined ? [] : [finding('error', 'kubelet-http-proxy', { host })];
}
