/** The steps of the smoke test about the network: DNS, Services and connections between pods. */

import type { ApiClient } from '../../../clients/api-client.ts';
import type { Cluster } from '../../../config/cluster.ts';
import { readNetworkInput } from '../../../health/checks/network/findings.ts';
import {
  checkNetwork,
  dnsAddressOf,
  type NetworkInput,
  type NodeNetwork,
} from '../../../health/checks/network/probe.ts';
import { readPolicyDigest } from '../../../health/checks/network/traffic.ts';
import type { NodeBaseline } from '../../../health/checks/smoke-test-record.ts';
import type { ManagedNode } from '../../../health/connect/managed-node.ts';
import { kubeletConfigIn } from '../../../health/pods/desired.ts';
import { nameOf } from '../../../kubernetes/api/manifest.ts';
import { isReady, nodeNameOf, type Pod, type Service, uidOf } from '../../../kubernetes/api/objects.ts';
import { dnsQuery, readDnsResponse } from '../../../kubernetes/dns-message.ts';
import { familyOf, sameAddress } from '../../../kubernetes/values/addresses.ts';
import type { ProbeOutcome } from '../../../machines/probe.ts';
import { textAt } from '../../../util/json.ts';
import { listed } from '../../../util/text.ts';
import { NAMESPACE, POD_PORT, SERVICE_PORT, TEST_DNS_DOMAIN } from './objects.ts';
import {
  blockedOutcome,
  buildResultsStuckAtStep,
  failedOutcome,
  PASSED,
  type StepResult,
  type TestOutcome,
} from './steps.ts';

export interface NetworkTestInput {
  readonly cluster: Cluster;
  readonly api: ApiClient;
  /** With its installed files, which say where its pods find DNS. */
  readonly machine: ManagedNode;
  /** What the first test on this node has observed. That test fills it in, and later tests compare with it. */
  readonly first: NodeBaseline;
  /** The UIDs of the test pods of this run. */
  readonly testPods: Set<string>;
  /** The nodes with a new kube-proxy or flannel. Each must respond, unless it did not before. */
  readonly requiredPeers?: ReadonlySet<string>;
  readonly signal: AbortSignal;
}

export const POD_NETWORK_STEPS = ['token', 'dns', 'service'] as const;

/** Why a DNS query has not returned this address; '' if it has. */
function findDnsError(result: ProbeOutcome, address: string): string {
  if ('error' in result) return result.error;
  const response = readDnsResponse(result.response);
  if (response?.addresses.some((each) => sameAddress(each, address))) return '';
  return `the answer is ${response?.addresses.join(', ') || response?.code}`;
}

/** DNS is not to blame if nodes that have failed or are cordoned have left it without a place to run. */
function judgeDnsFailure(
  { cluster, dnsPods, objects }: NetworkInput,
  { nodeName }: ManagedNode,
  text: string,
): TestOutcome {
  const ready = new Set(objects.filter(isReady).map(nameOf));
  const peers = dnsPods.map(nodeNameOf).filter((node) => ready.has(node));
  if (!cluster.dns.disabled && !peers.length) return blockedOutcome('CoreDNS has no pod on a node that is ready');

  // the user's own DNS may have any labels, so its pods may be unknown
  const isCordoned = objects.some((each) => nameOf(each) === nodeName && each.spec?.unschedulable);
  if (!peers.length && isCordoned) return blockedOutcome(`${text}; its pods may need this node, which is cordoned`);
  return { ...failedOutcome(text), peers };
}

/**
 * Makes the test pod look up its Service, both in the API and in cluster DNS, and connects to that Service.
 * @throws BootstrapError if the node or the API does not respond
 */
export async function testPodNetwork(input: NetworkTestInput, pod: Pod, service: Service) {
  const { cluster, machine } = input;
  const address = service.spec?.clusterIP ?? '';
  const domain = textAt(kubeletConfigIn(machine.fileSet), 'clusterDomain') || cluster.networking.dnsDomain;
  const buildQuery = (zone: string) => dnsQuery(`${nameOf(service)}.${NAMESPACE}.svc.${zone}`, familyOf(address));

  // The test pod runs CoreDNS. It answers for the test domain from the API, which tests its token, and forwards all other
  // queries to cluster DNS.
  const toPod = { protocol: 'udp', address: pod.status?.podIP ?? '', port: POD_PORT } as const;
  const testDomainQuery = buildQuery(TEST_DNS_DOMAIN);
  // over TCP, a DNS message starts with its length in two bytes
  const overTcp = Buffer.concat([Buffer.from([0, testDomainQuery.length]), testDomainQuery]);
  const targets = [
    { ...toPod, request: testDomainQuery },
    { ...toPod, request: buildQuery(domain) },
    { protocol: 'tcp', address, port: SERVICE_PORT, request: overTcp },
  ] as const;

  const [fromApi, fromDns, viaService] = (await machine.probe(targets, [uidOf(pod)])) ?? [];
  if (!fromApi || !fromDns || !viaService)
    return buildResultsStuckAtStep(POD_NETWORK_STEPS, 'token', blockedOutcome('the node has no bash'));

  const tokenError = findDnsError(fromApi, address);
  const dnsError = findDnsError(fromDns, address);
  const dnsText = `cluster DNS does not work at ${dnsAddressOf(machine)} for ${domain}: ${dnsError}`;
  // The node's own result is preferred: a pod reaches itself through a Service only in hairpin mode, which other pods do not need.
  const connection = viaService.fromNode ?? viaService;

  const token = tokenError ? failedOutcome(`the pod cannot read from the API (${tokenError})`) : PASSED;
  const dns = dnsError ? judgeDnsFailure(await readNetworkInput(input), machine, dnsText) : PASSED;
  const toService = 'error' in connection ? failedOutcome(connection.error) : PASSED;
  return [
    { step: 'token', ...token },
    { step: 'dns', ...dns },
    { step: 'service', ...toService },
  ] satisfies StepResult[];
}

export const NODE_NETWORK_STEPS = ['dns-service', 'api-service', 'pod-network'] as const;

/** One other node that responds is enough, because any other node may have failed. Pure. */
function judgePeerConnections({ node, pods, onlySmall = [] }: NodeNetwork, untested: TestOutcome): TestOutcome {
  const peers = [...pods].filter(([name]) => name !== node.toLowerCase());
  if (!peers.length) return untested;
  if (peers.some(([name, error]) => !error && !onlySmall.includes(name))) return PASSED;

  const names = peers.map(([name]) => name);
  const error = peers[0]?.[1] || 'only small packets pass';
  return { ...failedOutcome(`packets between nodes are lost: ${listed(names)} (${error})`), peers: names };
}

/** Recorded instead of the UID of a test pod: each test has a new pod, but network policies treat them all alike. */
const TEST_POD_SOURCE = 'test';

/** The UIDs of the pods to connect from, so that this test repeats the one that has passed; undefined if none has. */
function podsThatConnectedBefore({ first: { connection }, testPods }: NetworkTestInput): readonly string[] | undefined {
  if (!connection?.source) return undefined;
  return connection.source === TEST_POD_SOURCE ? [...testPods] : [connection.source];
}

/**
 * Judges the connections to pods on other nodes. A failure that a network policy could explain normally only blocks the
 * test. But it counts if the same pod has connected before, under the same policies.
 * @param untested the outcome if there is no other node to connect to
 */
async function testPeerConnections(
  input: NetworkTestInput,
  network: NodeNetwork,
  untested: TestOutcome,
): Promise<TestOutcome> {
  const { cluster, api, first: baseline, testPods, signal } = input;
  const { source: uid = '', excusedByPolicy } = network;
  const lost = [...network.pods].filter(
    ([name, error]) => name !== input.machine.nodeName && (error || network.onlySmall?.includes(name)),
  );
  // the first test records the nodes that were already unreachable. Any other required peer must respond
  baseline.lostPeers ??= lost.map(([name]) => name);
  const newlyLostRequired = lost.filter(
    ([name]) => input.requiredPeers?.has(name) && !baseline.lostPeers?.includes(name),
  );
  if (newlyLostRequired.length) return judgePeerConnections({ ...network, pods: new Map(newlyLostRequired) }, untested);

  const outcome = judgePeerConnections(network, untested);
  // With flannel, no policy can hide a failure: each node has an address to which none applies.
  if (cluster.networking.plugin === 'flannel') return outcome;

  const source = testPods.has(uid) ? TEST_POD_SOURCE : uid;
  if (outcome.state === 'passed') baseline.connection ??= { source, policies: await readPolicyDigest(api, signal) };
  if (outcome.state !== 'blocked' || !excusedByPolicy?.size) return outcome;

  const hasWorkedWithSamePolicies =
    baseline.connection?.source === source && baseline.connection.policies === (await readPolicyDigest(api, signal));
  if (!hasWorkedWithSamePolicies) return outcome;
  return judgePeerConnections({ ...network, pods: excusedByPolicy }, untested);
}

/**
 * The connections that need no new object, so they are also tested if a policy denies the test pod.
 * @throws ProbeError
 */
export async function testNodeNetwork(input: NetworkTestInput): Promise<readonly StepResult[]> {
  const networkInput = await readNetworkInput(input);
  const { nodes, unchecked } = await checkNetwork({ ...networkInput, sources: podsThatConnectedBefore(input) }, [
    input.machine,
  ]);
  const [network] = nodes;
  const unknown = blockedOutcome(unchecked.join('; ') || 'the node has not registered');
  if (!network) return buildResultsStuckAtStep(NODE_NETWORK_STEPS, 'dns-service', unknown);

  const { dns, dnsAddress, api } = network;
  // an undefined error means that the connection was not tested, and an empty one that it works
  const judge = (error: string | undefined, failure: TestOutcome) => {
    if (error === undefined) return unknown;
    return error ? failure : PASSED;
  };

  const withoutPeers = network.excusedByPolicy?.size ? unknown : blockedOutcome('no other node has an address to test');
  const toPeers = networkInput.objects.length > 1 ? await testPeerConnections(input, network, withoutPeers) : PASSED;
  const dnsFailure = judgeDnsFailure(networkInput, input.machine, `cluster DNS does not work at ${dnsAddress}: ${dns}`);
  return [
    { step: 'dns-service', ...judge(dns, dnsFailure) },
    { step: 'api-service', ...judge(api, failedOutcome(`it does not respond to pods: ${api}`)) },
    { step: 'pod-network', ...toPeers },
  ];
}
