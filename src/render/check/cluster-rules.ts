import type { Cluster } from '../../config/cluster.ts';
import { PATHS } from '../../kubernetes/api/objects.ts';
import type { Component } from '../../kubernetes/component.ts';
import { lastFlag } from '../../kubernetes/flags/command-line.ts';
import type { ValueProblem } from '../../kubernetes/problem.ts';
import { type Problem, withHint } from '../../kubernetes/problem.ts';
import {
  breaksCluster,
  type FlagCheck,
  type FlagRules,
  namingFlag,
  type Violation,
  violation,
  warns,
} from '../../kubernetes/rules/rule.ts';
import type { Settings } from '../../kubernetes/rules/settings.ts';
import {
  canonicalAddress,
  isLoopback,
  isWildcard,
  parseCidr,
  parseEtcdUrl,
} from '../../kubernetes/values/addresses.ts';
import { minorFacts } from '../../kubernetes/versions/facts.ts';
import { below, type Json, listAt, textAt } from '../../util/json.ts';
import { listed, quote } from '../../util/text.ts';
import type { DraftPod, NodeInput } from '../context.ts';
import { KUBELET_CONFIG, KUBELET_KUBECONFIG } from '../layout.ts';
import type { FlagUse } from '../manifests/flag-use.ts';
import { hasApi, isWithin } from '../view/common.ts';
import { podUrl } from '../view/kubelet.ts';
import { probesOf } from './probes.ts';

/** Flag rules like those in `kubernetes/rules`, but they also need the cluster file. `rules.ts` applies both. */

const JOURNAL = '/run/systemd/journal/socket';

/** A problem that may or may not be an error, depending on the machine. */
const nodeDependent = (problem: Problem): Violation => ({ ...violation([], problem), dependsOnNode: true });

const canonical = (address: string) => canonicalAddress(address.trim()) ?? address.trim();

/** The user's flags that conflict with a field of the cluster file, or with a rendered file that does not depend on them. */
export function clusterRules(input: NodeInput, component: Component, flags: readonly FlagUse[]): FlagRules {
  const checks: Record<string, FlagCheck> = {};
  for (const [names, check] of Object.entries(CHECKS[component](input, flags))) {
    for (const flag of names.split(' ')) {
      if (isSetByUser(flags, flag) && lastFlag(flags, flag)?.value) checks[flag] = check;
    }
  }
  return { 'the cluster file': checks };
}

/** Each key lists the flags that its check applies to, separated by spaces. A check returns the problem, or a falsy value. */
type FlagChecks = Readonly<Record<string, FlagCheck>>;

const CHECKS: Readonly<Record<Component, (input: NodeInput, flags: readonly FlagUse[]) => FlagChecks>> = {
  'kube-apiserver': apiServerChecks,
  'kube-controller-manager': controllerManagerChecks,
  'kube-scheduler': (input) => ({ 'bind-address': bindAddressCheck(input) }),
  etcd: etcdChecks,
  kubelet: kubeletChecks,
};

function isSetByUser(flags: readonly FlagUse[], flag: string): boolean {
  const use = lastFlag(flags, flag);
  return use !== undefined && use.by !== 'template';
}

function apiServerChecks({ cluster, node }: NodeInput, flags: readonly FlagUse[]): FlagChecks {
  const { serviceSubnets } = cluster.networking;
  return {
    'authorization-mode': (_, settings, flag) => missingAuthorizers(settings.list(flag)),
    'authorization-config': (path, settings) => {
      const authorizers = listAt(settings.file(path)?.data, 'authorizers');
      return missingAuthorizers(authorizers.map((authorizer) => textAt(authorizer, 'type')));
    },

    // pkg/apis/core/validation/validation.go, ValidateSecurityContext
    'allow-privileged': breaksCluster('privileged-pods', (_, settings, flag) => {
      const users = privilegedWorkloads(cluster);
      return (
        !settings.isOn(flag, true) &&
        users.length > 0 &&
        namingFlag(`--${flag}=false: the pods of ${listed(users)} are rejected`)
      );
    }),

    'service-cluster-ip-range': (value) =>
      !sameNetworks(value, serviceSubnets) &&
      withHint(
        `the certificate of kube-apiserver and the kubelet's clusterDNS follow spec.networking.serviceSubnet (${serviceSubnets.join(',')}), not this flag`,
        'set spec.networking.serviceSubnet',
      ),

    // the address to which requests of pods to the API are forwarded; it may be translated by NAT
    'advertise-address': (value, _, flag) => {
      const names = [...node.addresses, ...node.apiServer.certSANs, cluster.endpoint?.host ?? ''].map(canonical);
      if (names.includes(canonical(value))) return undefined;
      if (lastFlag(flags, flag)?.by === 'patch')
        return withHint(
          `${value} is not in the certificate of kube-apiserver, because patches do not change the certificate`,
          'set the flag in spec.apiServer.extraArgs',
        );

      const problem = withHint(
        `pods reach the API at ${value}, which is not an address of the node (${node.addresses.join(', ')})`,
        'make sure that they can connect to it, or set spec.nodes[].addresses and remove the flag',
      );
      return { ...violation([], problem), isHarmless: true };
    },
  };
}

function privilegedWorkloads({ proxy, networking }: Cluster): readonly string[] {
  const names = proxy.disabled ? [] : ['kube-proxy'];
  if (networking.networkPolicy) names.push('kube-router');
  if (networking.plugin === 'cilium') names.push('Cilium');
  return names;
}

/** The cluster's own clients get their permissions from these authorizers. */
const NEEDED_AUTHORIZERS = [
  ['Node', 'node-authorizer', 'kubelets cannot register their Nodes or read their pods'],
  ['RBAC', 'rbac-authorizer', 'the controller-manager, the scheduler and admin.conf have no permissions'],
] as const;

/** A webhook or the user's own role bindings can grant the same permissions; such a cluster accepts this in spec.exceptions. */
function missingAuthorizers(types: readonly string[]): readonly Violation[] {
  if (!types.length || types.includes('AlwaysAllow')) return [];

  // other rules report a wrong spelling
  const isListed = (needed: string) => types.some((type) => type.trim().toLowerCase() === needed.toLowerCase());
  return NEEDED_AUTHORIZERS.filter(([type]) => !isListed(type)).map(([type, unsafeCode, effect]) => ({
    ...violation(
      [],
      withHint(`without the authorizer ${type}, ${effect}`, `add ${type}, unless you grant this access in another way`),
    ),
    unsafeCode,
  }));
}

function controllerManagerChecks(input: NodeInput): FlagChecks {
  const { podSubnets, serviceSubnets } = input.cluster.networking;
  return {
    'cluster-cidr': networkCheck(podSubnets, 'podSubnet'),
    'service-cluster-ip-range': networkCheck(podSubnets.length ? serviceSubnets : [], 'serviceSubnet'),
    'bind-address': bindAddressCheck(input),
  };
}

function networkCheck(expected: readonly string[], field: string): FlagCheck {
  return (value) => {
    if (!expected.length || sameNetworks(value, expected)) return undefined;
    return withHint(
      `${value} does not match spec.networking.${field} (${expected.join(',')})`,
      `set spec.networking.${field} and remove the flag`,
    );
  };
}

/** A process can only listen on addresses of its node. */
function bindAddressCheck({ node }: NodeInput): FlagCheck {
  return (value) => {
    const address = canonical(value);
    if (isWildcard(address) || isLoopback(address) || node.addresses.map(canonical).includes(address)) return undefined;

    const problem = withHint(
      `${address} is not an address of ${node.name} (${node.addresses.join(', ')})`,
      'write 0.0.0.0 for all addresses, or add it to spec.nodes[].addresses',
    );
    return nodeDependent(problem);
  };
}

function etcdChecks({ cluster, node }: NodeInput, flags: readonly FlagUse[]): FlagChecks {
  return {
    // this depends on the node, because members that already have data ignore the flag
    'initial-cluster-state': (state) =>
      state === 'existing' &&
      nodeDependent(
        withHint(
          'with existing, no member can create the cluster',
          'remove it: members that join a cluster get this flag automatically',
        ),
      ),

    // a container has no journal socket, unless the user mounts it
    'log-outputs': (value) =>
      value === 'systemd/journal' &&
      !node.etcd.extraVolumes.some(({ mountPath }) => isWithin(JOURNAL, mountPath)) &&
      nodeDependent(withHint(`etcd does not start without ${JOURNAL}`, 'write stderr, or mount its directory')),
    // a container may lock only little memory. Any patch of etcd may have added the capability
    'memory-mlock': (_, settings, flag) =>
      settings.isOn(flag) &&
      !node.patches.some(({ target }) => target === 'etcd') &&
      nodeDependent(
        withHint('etcd does not start without the capability IPC_LOCK', 'remove it, or add it with a patch'),
      ),

    'peer-cert-allowed-cn': breaksCluster('etcd-peer-names', (_, settings, flag) => {
      const names = cluster.controlPlaneNodes.map(({ name }) => name);
      const rejected = names.filter((name) => name !== node.name && !settings.list(flag).includes(name));
      return (
        rejected.length > 0 &&
        !isSetByUser(flags, 'peer-cert-file') &&
        withHint(
          'lacks the names in the certificates of the other members, so etcd gets no quorum',
          `remove it, or write ${names.join()}`,
        )
      );
    }),

    // both flags can cause the same problem. It is reported once: at --name if the user has set that
    name: memberProblem,
    'initial-cluster': (_, settings) => !isSetByUser(flags, 'name') && memberProblem(settings.text('name'), settings),

    'data-dir': warns(
      (path) =>
        path !== node.etcd.dataDir &&
        withHint(
          `the data volume is set by spec.etcd.local.dataDir (${node.etcd.dataDir}), not this flag`,
          'set spec.etcd.local.dataDir',
        ),
    ),
  };
}

function kubeletChecks({ cluster, node }: NodeInput): FlagChecks {
  return {
    config: (path) =>
      path !== KUBELET_CONFIG &&
      withHint(
        `the rendered configuration is ${KUBELET_CONFIG}`,
        'set spec.kubelet.config, or patch kubeletconfiguration',
      ),

    kubeconfig: (path) => {
      if (!hasApi(cluster))
        return withHint(
          'all nodes have "role: worker", so the kubelet runs without an API server',
          'remove the flag, or add control-plane nodes',
        );
      return path !== KUBELET_KUBECONFIG && `the rendered kubeconfig is ${KUBELET_KUBECONFIG}`;
    },

    'manifest-url manifest-url-header http-check-frequency': (_, __, flag) =>
      podUrl(cluster, node) &&
      namingFlag(
        withHint(
          `--${flag} cannot be set, because ${node.name} gets pods by URL from spec.serve`,
          'remove it, or set "via: file" for the pods of this node',
        ),
      ),

    'hostname-override': (name) => {
      const problem = hasApi(cluster)
        ? `the kubelet authenticates as system:node:${node.name} and cannot register as ${quote(name)}`
        : `everything else uses the node name ${node.name}`;
      return name.toLowerCase() !== node.name && withHint(problem, 'set the name in spec.nodes[].name');
    },

    'node-ip': warns((value) => {
      const addresses = node.addresses.map(canonical);
      // 0.0.0.0 and :: only choose the address family
      const other = value.split(',').find((text) => !addresses.includes(canonical(text)) && !/^[0:.]+$/.test(text));
      return (
        other &&
        withHint(`${other} is not an address of the node (${node.addresses.join(', ')})`, 'set spec.nodes[].addresses')
      );
    }),
  };
}

/** Compares networks regardless of their notation. An invalid value counts as equal, because the catalogue reports it already. */
function sameNetworks(value: string, expected: readonly string[]): boolean {
  const key = (text: string) => {
    const cidr = parseCidr(text.trim());
    return 'error' in cidr ? undefined : `${cidr.family} ${cidr.first}/${cidr.bits}`;
  };

  const given = value.split(',').map(key);
  return given.includes(undefined) || given.join() === expected.map(key).join();
}

/** etcd does not start if --initial-cluster does not contain its own name. */
function memberProblem(name: string, settings: Settings): ValueProblem {
  if (!settings.text('initial-cluster')) return undefined;

  const members = settings
    .text('initial-cluster')
    .split(',')
    .map((member) => member.trim());
  const peerUrls = members
    .filter((member) => member.startsWith(`${name}=`))
    .map((member) => member.slice(name.length + 1));
  if (!peerUrls.length) return namingFlag(`--initial-cluster has no member ${quote(name)}, so etcd does not start`);

  const keysOf = (urls: readonly string[]) => urls.map(urlKey).sort().join();
  if (keysOf(peerUrls) === keysOf(settings.text('initial-advertise-peer-urls').split(','))) return undefined;
  return namingFlag(
    withHint(
      `--initial-cluster has ${quote(name)} with different URLs than --initial-advertise-peer-urls, so etcd does not start`,
      'every member needs a unique name',
    ),
  );
}

function urlKey(text: string): string {
  const url = parseEtcdUrl(text);
  return url ? `${url.scheme} ${canonical(url.host)} ${url.port}` : text.trim();
}

/**
 * The kubelet's probes are anonymous: if the API server responds with 401, the kubelet restarts it repeatedly. Observed with
 * 1.36.2 and --anonymous-auth=false. With both that flag and `anonymous` in the authentication configuration, it does not start.
 */
export const anonymousProbes = (pod: DraftPod): FlagRules => ({
  'cmd/kube-apiserver, observed with 1.36.2': {
    'anonymous-auth': (_, settings, flag) => {
      if (pod.component !== 'kube-apiserver') return undefined;

      if (settings.has(flag) && anonymousIn(settings) !== undefined)
        return namingFlag(
          withHint(
            `--${flag} and "anonymous" in the file of --authentication-config cannot be used together`,
            'remove one of them',
          ),
        );

      const probes = probesOf(pod).filter((probe) => probe.kind === 'httpGet' && !probe.hasHeaders);
      const paths = [...new Set(probes.map((probe) => probe.path))];
      const rejected = paths.filter((path) => !allowsAnonymous(settings, path));
      if (!rejected.length) return undefined;

      const { authenticationConfigVersion } = minorFacts(settings.minor);
      const conditions = [...paths, CLUSTER_INFO_PATH].map((path) => `{path: ${path}}`).join(', ');
      const problem = withHint(
        `the kubelet's probes of ${rejected.join(' and ')} would be rejected, so the kubelet would restart kube-apiserver repeatedly`,
        `allow only these paths and the one for \`kubeadm join\`, with --authentication-config and an AuthenticationConfiguration (${authenticationConfigVersion}): anonymous: {enabled: true, conditions: [${conditions}]}`,
      );
      return { ...violation([], problem), flag: settings.has(flag) ? flag : 'authentication-config' };
    },
  },
});

/** `kubeadm join` reads it anonymously. */
export const CLUSTER_INFO_PATH = PATHS.configMaps.named('kube-public', 'cluster-info');

const anonymousIn = (settings: Settings): Json | undefined =>
  below(settings.file(settings.text('authentication-config'))?.data, 'anonymous') ?? undefined;

/** @param settings of kube-apiserver */
export function allowsAnonymous(settings: Settings, path: string): boolean {
  const anonymous = anonymousIn(settings);
  if (anonymous === undefined) return settings.isOn('anonymous-auth', true);

  const conditions = listAt(anonymous, 'conditions');
  return (
    below(anonymous, 'enabled') === true &&
    (!conditions.length || conditions.some((condition) => below(condition, 'path') === path))
  );
}
