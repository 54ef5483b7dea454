import { imagesIn, readManifest } from '../kubernetes/api/manifest.ts';
import { valuesByName } from '../kubernetes/flags/command-line.ts';
import { kubeletFlagsOf, unitCommand } from '../kubernetes/kubelet/kubelet-unit.ts';
import type { KubeletSetup } from '../kubernetes/kubelet/pod-state.ts';
import { formatHostPort, type HostPort, parseEndpoint } from '../kubernetes/values/addresses.ts';
import type { NodeFiles } from '../node-files/node-files.ts';
import { readProviders } from '../pki/secrets/encryption.ts';
import { findIssuers } from '../pki/trust/chain.ts';
import { certificatesAnywhere, shareAuthority } from '../pki/x509/certificate.ts';
import { onHost } from '../render/check/mounts.ts';
import { readSni, SNI_FLAG } from '../render/check/sni.ts';
import {
  COMPONENT_MANIFESTS,
  ENCRYPTION_PROVIDERS,
  HAPROXY_MANIFEST,
  KEEPALIVED_MANIFEST,
  KUBELET_CONFIG,
  KUBELET_DROP_IN,
  KUBELET_KUBECONFIG,
  PKI,
  POD_COMPONENTS,
  PORTS,
} from '../render/layout.ts';
import { KUBE_VIP_KUBECONFIG, KUBE_VIP_MANIFEST } from '../render/load-balancer/kube-vip.ts';
import { fileTexts, manifestFor, type Process, processOf } from '../render/manifests/process.ts';
import { below, type JsonMap, listAt, textAt } from '../util/json.ts';
import type { OwnKeys } from './own-keys.ts';
import { REACHABLE_PATHS, reachableBy } from './reachable.ts';

/**
 * Parses the files of a node into `Running`, the form in which the rules compare its current and its desired settings.
 */

/** What a control-plane node runs, or should run, according to its manifests and kubelet configuration. */
export type Running = ReturnType<typeof runningBy> & {
  /**
   * The keys of an EncryptionConfiguration that the user has written. Added by `loadOwnKeys` or `readSettings`; undefined if the
   * API server has no such file, or if it cannot be read.
   */
  readonly ownKeys?: OwnKeys | undefined;
};

/** A virtual IP address with its port, and the program that holds it. */
export interface HeldPlace extends HostPort {
  readonly by: 'kube-vip' | 'keepalived';
}

/** The files that {@link Running} is read from. */
export const RUNNING_PATHS: readonly string[] = [
  ...COMPONENT_MANIFESTS,
  KUBELET_CONFIG,
  KUBELET_DROP_IN,
  ...REACHABLE_PATHS,
  KUBELET_KUBECONFIG,
  KUBE_VIP_MANIFEST,
  HAPROXY_MANIFEST,
  KEEPALIVED_MANIFEST,
  ENCRYPTION_PROVIDERS,
];

/**
 * @param contents must contain all {@link RUNNING_PATHS} that exist on the node
 * @param readOther other files of the node, if they are known
 */
export function runningBy(contents: ReadonlyMap<string, Buffer>, readOther = (path: string) => contents.get(path)) {
  const files = fileTexts(RUNNING_PATHS, contents);
  const processes = POD_COMPONENTS.flatMap((component) => {
    const manifest = manifestFor(files, component);
    const process = manifest && processOf(manifest.text, component);
    if (process === undefined || typeof process === 'string') return [];
    return [[component, process] as const];
  });

  const read = (filePath: string) => {
    const file = files.find(({ path }) => path === filePath);
    return file && readManifest(Buffer.from(file.text));
  };
  const user = below(read(KUBELET_KUBECONFIG), 'users', 0, 'name');
  const kubeletFlags = flagsInDropIn(contents.get(KUBELET_DROP_IN));
  const balancers = new Map([
    ['kube-vip', read(KUBE_VIP_MANIFEST)],
    ['haproxy', read(HAPROXY_MANIFEST)],
    ['keepalived', read(KEEPALIVED_MANIFEST)],
  ]);
  const keepalived = balancers.get('keepalived');

  return {
    /** The virtual IP address and port of the API that kube-vip or keepalived provides; undefined if there is none. */
    held: heldBy('kube-vip', kubeVipPlace(balancers.get('kube-vip'))) ?? heldBy('keepalived', endpointOf(keepalived)),
    /** Processes on the machines connect to the API through an HAProxy on each machine. */
    hasOwnBalancer: !keepalived && balancers.get('haproxy') !== undefined,
    /** The images of the load balancer's pods, by their names. */
    balancerImages: new Map([...balancers].map(([name, manifest]) => [name, imagesIn(manifest)])),
    /** Components with a readable manifest. */
    processes: new Map(processes),
    /** The KubeletConfiguration. */
    kubelet: read(KUBELET_CONFIG),
    /** The kubelet's flags; absent if the node lacks the systemd drop-in of bootstrap. */
    ...(kubeletFlags && { kubeletFlags }),
    /** How its kube-apiserver encrypts stored data, if spec.encryption configures that. */
    encryption: readProviders(files.find(({ path }) => path === ENCRYPTION_PROVIDERS)?.text ?? ''),
    /** The node name with which the kubelet authenticates; undefined if its kubeconfig does not contain one. */
    nodeName: typeof user === 'string' ? /^system:node:(.+)$/.exec(user)?.[1] : undefined,
    /** The addresses at which clients connect to its kube-apiserver. */
    reachable: reachableBy(files),
    /** The certificates of `--tls-sni-cert-key` that are known not to come from a CA in the node's bundle. */
    untrustedSni: findUntrustedSni(new Map(processes).get('kube-apiserver'), readOther),
  };
}

function findUntrustedSni(apiServer: Process | undefined, read: (path: string) => Buffer | undefined) {
  const values = valuesByName(apiServer?.flags ?? []).get(SNI_FLAG);
  if (!apiServer || !values) return [];

  const trusted = certificatesAnywhere(read(`${PKI}/ca-bundle.crt`));
  return values
    .map((value) => readSni(value, (path) => read(onHost(apiServer.mounts, path))))
    .filter(({ chain }) => chain.length && trusted.length)
    .filter(({ chain }) => !shareAuthority(chain, trusted) && !findIssuers(chain, trusted).length);
}

/** The `host:port` that kube-vip provides. Empty if the manifest was not generated by bootstrap. */
function kubeVipPlace(manifest: JsonMap | undefined): string {
  const env = listAt(manifest, 'spec', 'containers', 0, 'env');
  const named = (name: string) => env.find((each) => textAt(each, 'name') === name);
  const setting = (name: string) => textAt(named(name), 'value');
  if (setting('k8s_config_file') !== KUBE_VIP_KUBECONFIG) return '';
  return formatHostPort({ host: setting('address'), port: Number(setting('port')) });
}

const endpointOf = (manifest: JsonMap | undefined) => textAt(manifest, 'metadata', 'annotations', 'bootstrap/endpoint');

function heldBy(by: HeldPlace['by'], text: string): HeldPlace | undefined {
  const place = parseEndpoint(text, PORTS.apiServer);
  return 'error' in place ? undefined : { ...place, by };
}

/** What a control-plane node runs once it has the files of this file set. */
export function runningWith(fileSet: NodeFiles): Running {
  const parse = () => runningBy(new Map(fileSet.files.map(({ path, content }) => [path, content])));
  return parsedFileSets.getOrInsertComputed(fileSet, parse);
}

/** A cache, because some callers parse the same control-plane files for each of hundreds of workers. */
const parsedFileSets = new WeakMap<NodeFiles, Running>();

export const flagsInDropIn = (content: Buffer | undefined): KubeletSetup['kubeletFlags'] =>
  content && kubeletFlagsOf(unitCommand(new Map([[KUBELET_DROP_IN, content.toString()]])));
