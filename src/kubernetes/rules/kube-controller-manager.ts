import { listed, quote } from '../../util/text.ts';
import { type Problem, withHint } from '../problem.ts';
import { type Cidr, type Family, parseCidr } from '../values/addresses.ts';
import { isObjectName } from '../values/names.ts';
import { isControllerEnabled, listDisabledControllers } from './disabled-work.ts';
import { holds, isKeyOf, keyPair } from './pem.ts';
import {
  atFlag,
  breaksCluster,
  type FlagRules,
  needs,
  REQUIRED,
  required,
  type Violation,
  warns,
  within,
  withoutGate,
} from './rule.ts';
import type { Settings } from './settings.ts';
import { clientBurst } from './shared.ts';

/** The flag values with which kube-controller-manager does not start, or does not work. `rule.ts` describes the form of the table. */

const OPTIONS = 'cmd/kube-controller-manager/app/options';
const APP = 'cmd/kube-controller-manager/app';

const SIGNERS = ['kube-apiserver-client', 'kubelet-client', 'kubelet-serving', 'legacy-unknown'].map(
  (name) => [`cluster-signing-${name}-cert-file`, `cluster-signing-${name}-key-file`] as const,
);

/** The outer keys cite the place in the source of Kubernetes that has the rule. The inner keys are flag names, separated by spaces. */
export const CONTROLLER_MANAGER_RULES: FlagRules = {
  'staging/src/k8s.io/controller-manager/app/helper.go, IsControllerEnabled': {
    controllers: breaksCluster('workload-controllers', (_, settings) => {
      const disabled = listDisabledControllers(controllersOf(settings));
      return (
        disabled.length > 0 &&
        withHint(
          `turns off ${listed(disabled)}, so workloads get no pods or no endpoints`,
          'start the list with *, and do not exclude them',
        )
      );
    }),
  },
  [REQUIRED]: {
    kubeconfig: required('kube-controller-manager does not start without it'),
    'service-account-private-key-file': warns(required('Secrets of type service-account-token would stay empty')),
    'root-ca-file': warns(required('pods would get no CA certificate to verify the API server')),
  },
  [`${OPTIONS}/*controller.go, Validate`]: {
    'concurrent-cron-job-syncs concurrent-daemonset-syncs concurrent-device-taint-eviction-syncs': within(1),
    'concurrent-ephemeralvolume-syncs concurrent-horizontal-pod-autoscaler-syncs concurrent-job-syncs': within(1),
    'concurrent-resourceclaim-syncs concurrent-statefulset-syncs': within(1),
    'concurrent-service-endpoint-syncs mirroring-concurrent-service-endpoint-syncs': within(1, 50),
    'concurrent-eviction-request-syncs concurrent-imperative-eviction-responder-syncs': within(1, 50),
    'max-endpoints-per-slice mirroring-max-endpoints-per-subset': within(1, 1000),
    'attach-detach-reconcile-sync-period': (_, settings, flag) =>
      settings.duration(flag, '1m') < 1000 && 'must be at least 1s',
    'service-cluster-ip-range': (ranges) =>
      ranges.split(',').length > 2 &&
      withHint('contains more than two networks', 'write at most one of each IP family'),
  },
  [`${OPTIONS}/options.go, Validate; staging/src/k8s.io/controller-manager/options/generic.go, Validate`]: {
    'leader-elect-recovery-deadline': (_, settings, flag) => {
      const deadline = settings.duration(flag, '0');
      if (deadline === 0) return undefined;
      if (deadline < 1000) return 'must be 0, or at least 1s';
      if (!settings.gate('LeaderElectionRecovery')) return withoutGate('LeaderElectionRecovery');
      return (
        settings.gate('CoordinatedLeaderElection') &&
        withHint('cannot be combined with the feature gate CoordinatedLeaderElection', 'remove one of them')
      );
    },
  },
  'cmd/kube-controller-manager/app/controllermanager.go, CreateControllerContext': {
    'enable-leader-migration': (_, settings, flag) =>
      settings.minor >= 36 &&
      settings.isOn(flag) &&
      withHint(
        'makes this version exit once it gets the migration lock ("informer name is already registered")',
        'remove it',
      ),
  },
  [`${OPTIONS}/serviceservingsigner.go, Validate`]: {
    'service-serving-signer-cert': needs('service-serving-signer-key', 'service-serving-trust-bundle'),
    'service-serving-signer-key service-serving-trust-bundle': needs('service-serving-signer-cert'),
    'cluster-domain': (domain, settings, flag) =>
      settings.has(flag) &&
      !isObjectName(domain) &&
      withHint(`${quote(domain)} is not a DNS name`, 'write it like cluster.local'),
  },
  'staging/src/k8s.io/client-go/kubernetes/clientset.go, NewForConfigAndClient': {
    'kube-api-burst': clientBurst(20, 30),
  },
  [`${OPTIONS}/csrsigningcontroller.go, Validate; ${APP}/certificates.go, newCertificateSigningRequestSigningController`]:
    {
      ...Object.fromEntries(SIGNERS.flatMap((flags) => Object.entries(keyPair(...flags)))),
      'cluster-signing-key-file': isKeyOf('cluster-signing-cert-file'),
      'cluster-signing-cert-file': (_, settings) => {
        const isSet = (flag: string) => settings.text(flag) !== '';
        const common = ['cluster-signing-cert-file', 'cluster-signing-key-file'].find(isSet);
        const perSigner = SIGNERS.flat().find(isSet);
        const problem = withHint(
          `cannot be combined with --${common}`,
          'remove one of them: either one CA signs everything, or each signer has its own',
        );
        return common !== undefined && perSigner !== undefined && atFlag(perSigner, problem);
      },
    },
  [`${APP}/service_accounts.go, newServiceAccountTokenController`]: {
    'service-account-private-key-file': holds('private key'),
    'root-ca-file': holds('certificate'),
  },
  [`${APP}/core.go, newLegacyServiceAccountTokenCleanerController`]: {
    'legacy-service-account-token-clean-up-period': (_, settings, flag) =>
      settings.duration(flag, '8760h') <= 0 &&
      isEnabled(settings, 'legacy-service-account-token-cleaner', 'legacy-service-account-token-cleaner-controller') &&
      withHint('must be greater than 0', 'write a duration such as 8760h'),
  },
  [`${APP}/core.go, newNodeIpamController, setNodeCIDRMaskSizes`]: {
    'cluster-cidr': (_, settings) =>
      settings.isOn('allocate-node-cidrs') &&
      isEnabled(settings, 'node-ipam-controller', 'nodeipam') &&
      nodeRangeViolations(settings),
  },
};

const controllersOf = (settings: Settings) => (settings.has('controllers') ? settings.list('controllers') : ['*']);

const isEnabled = (settings: Settings, ...names: readonly string[]): boolean =>
  isControllerEnabled(controllersOf(settings), names);

/** For a single pod subnet of either IP family. Each family also has its own flag, with the suffix `-ipv4` or `-ipv6`. */
const MASK_FLAG = 'node-cidr-mask-size';
const DEFAULT_MASKS = { 4: 24, 6: 64 } as const;

const reportAt = (flag: string, problem: Problem) => [atFlag(flag, problem)];

/** The range of each node must fit into the pod network of its IP family. */
function nodeRangeViolations(settings: Settings): readonly Violation[] {
  if (!settings.text('cluster-cidr'))
    return reportAt('allocate-node-cidrs', withHint('needs --cluster-cidr', 'set spec.networking.podSubnet'));

  const [pods, services] = ['cluster-cidr', 'service-cluster-ip-range'].map((flag) => networks(settings.text(flag)));
  if (!pods || !services) return [];

  const repeatsFamily = (ranges: readonly Cidr[]) => new Set(ranges.map(({ family }) => family)).size < ranges.length;
  const twice = withHint('contains two networks of one IP family', 'write at most one of each IP family');
  if (repeatsFamily(pods)) return reportAt('cluster-cidr', twice);
  if (repeatsFamily(services)) return reportAt('service-cluster-ip-range', twice);

  if (settings.number(MASK_FLAG, 0) && pods.length === 2)
    return reportAt(
      MASK_FLAG,
      withHint('cannot be used with two pod subnets', `use ${MASK_FLAG}-ipv4 and ${MASK_FLAG}-ipv6`),
    );
  return [...maskViolations(settings, pods, 4), ...maskViolations(settings, pods, 6)];
}

function maskViolations(settings: Settings, pods: readonly Cidr[], family: Family): readonly Violation[] {
  const familyFlag = `${MASK_FLAG}-ipv${family}`;
  const familyMask = settings.number(familyFlag, 0);
  const commonMask = settings.number(MASK_FLAG, 0);
  if (familyMask && commonMask)
    return reportAt(familyFlag, withHint(`cannot be combined with --${MASK_FLAG}`, 'remove one of them'));

  const cidr = pods.find((pod) => pod.family === family);
  if (!cidr)
    return familyMask ? reportAt(familyFlag, withHint(`the pod subnet has no IPv${family} network`, 'remove it')) : [];

  const mask = familyMask || commonMask || DEFAULT_MASKS[family];
  const responsibleFlag = [familyFlag, MASK_FLAG].find((flag) => settings.number(flag, 0)) ?? 'cluster-cidr';
  if (cidr.bits > mask)
    return reportAt(
      responsibleFlag,
      withHint(
        `${cidr.text} is smaller than the /${mask} range that each node needs`,
        `set ${familyFlag} to more than ${cidr.bits}`,
      ),
    );
  // pkg/controller/nodeipam/ipam/cidrset/cidr_set.go, NewCIDRSet: one bit for each node
  if (family === 6 && mask - cidr.bits > 16)
    return reportAt(
      responsibleFlag,
      withHint(
        `a node's /${mask} range can be at most 16 bits longer than ${cidr.text}`,
        `use a pod subnet of /${mask - 16} or longer, or set ${familyFlag} to ${cidr.bits + 16} or less`,
      ),
    );
  return [];
}

/** Parses comma-separated subnets. Undefined if one is invalid; the type check of the flag reports that. */
function networks(text: string): readonly Cidr[] | undefined {
  const found = text === '' ? [] : text.split(',').map((part) => parseCidr(part.trim()));
  return found.every((cidr) => !('error' in cidr)) ? (found as readonly Cidr[]) : undefined;
}
