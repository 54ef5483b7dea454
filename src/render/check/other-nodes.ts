import { allNodes, type ClusterNode } from '../../config/cluster.ts';
import type { Component } from '../../kubernetes/component.ts';
import { lastFlag, valuesByName } from '../../kubernetes/flags/command-line.ts';
import { canonicalHost, parseEtcdUrl } from '../../kubernetes/values/addresses.ts';
import type { Diagnostic } from '../../util/errors.ts';
import { textAt } from '../../util/json.ts';
import type { DraftPod, NodeInput } from '../context.ts';
import type { DraftKubelet } from '../draft-node.ts';
import { BLOCK_OF } from '../layout.ts';
import { placedAtField } from './place.ts';

/** What happens on a node that gets the address or name of a different one. It is an error only if the process cannot run. */
type Effect = readonly [severity: Diagnostic['severity'], text: string];

const CANNOT_LISTEN: Effect = ['error', 'other nodes cannot listen on it'];
const NO_HEALTH: Effect = ['warning', 'the kubelets of other nodes cannot serve /healthz'];
const DEPENDS_ON_THAT_NODE: Effect = ['warning', 'the API servers of other nodes fail when that node is down'];

const FLAGS: Readonly<Record<Component, Readonly<Record<string, Effect>>>> = {
  etcd: {
    'listen-client-urls': CANNOT_LISTEN,
    'listen-client-http-urls': CANNOT_LISTEN,
    'listen-peer-urls': CANNOT_LISTEN,
    'listen-metrics-urls': CANNOT_LISTEN,
    'initial-advertise-peer-urls': ['error', 'other etcd members cannot join with it'],
    'advertise-client-urls': DEPENDS_ON_THAT_NODE,
  },
  'kube-apiserver': {
    'bind-address': CANNOT_LISTEN,
    'advertise-address': ['warning', 'pods cannot connect to the API servers of other nodes'],
    'peer-advertise-ip': ['warning', 'requests for other API servers are forwarded to that node'],
    'etcd-servers': DEPENDS_ON_THAT_NODE,
  },
  'kube-controller-manager': { 'bind-address': CANNOT_LISTEN },
  'kube-scheduler': { 'bind-address': CANNOT_LISTEN },
  kubelet: {
    address: CANNOT_LISTEN,
    'healthz-bind-address': NO_HEALTH,
    'node-ip': ['warning', 'the kubelets of other nodes cannot report their addresses'],
  },
};

/** Each row: a field of the kubelet's configuration, the flag that overrides it, and the effect. */
const KUBELET_FIELDS = [
  ['address', 'address', CANNOT_LISTEN],
  ['healthzBindAddress', 'healthz-bind-address', NO_HEALTH],
] as const;

/** Reports settings that identify a different node. They are common in files of kubeadm, which has one file for each node. */
export function checkOtherNodes(input: NodeInput, process: DraftPod | DraftKubelet): readonly Diagnostic[] {
  const ofFlags = checkFlagValues(input, process);
  return process.component === 'kubelet' ? [...ofFlags, ...checkKubeletFields(input, process)] : ofFlags;
}

function checkFlagValues(input: NodeInput, { component, flags }: DraftPod | DraftKubelet): readonly Diagnostic[] {
  const block = component === 'etcd' ? 'etcd.local' : BLOCK_OF[component];
  const diagnostics: Diagnostic[] = [];

  for (const [flag, effect] of Object.entries(FLAGS[component])) {
    const { at, value = '' } = lastFlag(flags, flag) ?? {};
    if (!at) continue;
    // a list of several members is meant to contain other nodes
    if (flag === 'etcd-servers' && valuesByName(flags).get(flag)?.join().includes(',')) continue;

    const found = checkValue(input, value, effect, `${block}.extraArgs`);
    if (found) diagnostics.push({ ...found, message: `--${flag}: ${found.message}`, at });
  }

  return diagnostics;
}

function checkKubeletFields(input: NodeInput, kubelet: DraftKubelet): readonly Diagnostic[] {
  const diagnostics: Diagnostic[] = [];
  for (const [field, flag, effect] of KUBELET_FIELDS) {
    // a flag overrides its field
    if (lastFlag(kubelet.flags, flag)) continue;

    const found = checkValue(input, textAt(kubelet.config, field), effect, 'kubelet.config');
    if (found) diagnostics.push(placedAtField(input, kubelet, { ...found, path: [field] }));
  }
  return diagnostics;
}

const WILDCARD_OR_LOOPBACK = /^(?:[0:.]*|127\.0\.0\.1|::1|localhost)$/;

/** @param value a list of addresses or URLs */
function checkValue(
  { cluster, node }: NodeInput,
  value: string,
  [severity, effect]: Effect,
  field: string,
): Diagnostic | undefined {
  for (const item of value.split(',')) {
    const host = canonicalHost(parseEtcdUrl(item)?.host ?? item.trim());
    // the usual values are skipped early, because the search below is slow with thousands of workers
    if (WILDCARD_OR_LOOPBACK.test(host) || hasHost(node, host)) continue;

    const owner = allNodes(cluster).find((other) => hasHost(other, host));
    if (!owner) continue;
    return {
      severity,
      message: `${host} belongs to the node ${owner.name}, so ${effect}`,
      hint: `remove the setting, or give each node its own value in spec.nodes[].${field}`,
    };
  }
  return undefined;
}

export const hasHost = ({ name, hostname, addresses }: ClusterNode, host: string): boolean =>
  host === name || host === hostname || addresses.some((address) => canonicalHost(address) === host);
