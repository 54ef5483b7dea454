/** Reads from the files of a node which static pods should run there, and how its kubelet is configured. */

import { readManifest } from '../../kubernetes/api/manifest.ts';
import { asSettings, type KubeletSetup } from '../../kubernetes/kubelet/pod-state.ts';
import { type HostPort, isLoopback } from '../../kubernetes/values/addresses.ts';
import type { NodeFiles } from '../../node-files/node-files.ts';
import { KUBELET_CONFIG, KUBELET_DROP_IN, PORTS } from '../../render/layout.ts';
import type { ManifestText } from '../../render/manifests/process.ts';
import { nameOnNode } from '../../render/static-pods/static-pod.ts';
import { flagsInDropIn } from '../../rules/running.ts';
import { below, type JsonMap, textAt } from '../../util/json.ts';
import { type ManifestPod, manifestPod } from './manifest.ts';

export function manifestsOf({ files }: NodeFiles): readonly ManifestText[] {
  return files
    .filter(({ effect }) => effect.kind === 'manifest')
    .map(({ path, content }) => ({ path, text: content.toString() }));
}

/** The pods declared in a file set's manifests. */
export function desiredPods({ node, files }: NodeFiles): readonly DesiredPod[] {
  return files.flatMap(({ content, effect }) => {
    if (effect.kind !== 'manifest') return [];
    const { pod, digest, containers } = manifestPod(readManifest(content));
    return [{ component: effect.pod, name: nameOnNode(pod ?? effect.pod, node), digest, containers }];
  });
}

export function kubeletConfigIn({ files }: NodeFiles): JsonMap | undefined {
  const file = files.find(({ path }) => path === KUBELET_CONFIG);
  return file && readManifest(file.content);
}

export const kubeletSetupIn = (fileSet: NodeFiles): KubeletSetup => ({
  kubelet: kubeletConfigIn(fileSet),
  kubeletFlags: flagsInDropIn(fileSet.files.find(({ path }) => path === KUBELET_DROP_IN)?.content),
});

export interface KubeletAddress extends HostPort {
  /** The kubelet listens only on loopback, so other machines cannot connect to it. */
  readonly isLocal: boolean;
}

/** Where clients connect to the kubelet of a node with this address. Flags override the configuration. */
export function kubeletAddress(fileSet: NodeFiles, host: string): KubeletAddress {
  const { config, flag } = asSettings(kubeletSetupIn(fileSet));
  const port = Number(flag('port') ?? below(config, 'port') ?? PORTS.kubelet);
  return { host, port, isLocal: isLoopback(flag('address') ?? textAt(config, 'address')) };
}

/** The loopback port of the kubelet's health endpoint; undefined if the file set does not set it, or it is disabled. */
export function kubeletHealthPort(fileSet: NodeFiles): number | undefined {
  const config = kubeletConfigIn(fileSet);
  if (!config) return undefined;

  // A flag would override the file. Flags are not parsed here, so the port is then unknown.
  const hasFlag = fileSet.files.some(({ path, content }) => path === KUBELET_DROP_IN && content.includes('--healthz'));
  if (hasFlag) return undefined;

  const address = below(config, 'healthzBindAddress');
  const isOnLoopback = address === undefined || ['', '127.0.0.1', '0.0.0.0', '::'].includes(String(address));
  if (!isOnLoopback) return undefined;

  const port = below(config, 'healthzPort') ?? PORTS.kubeletHealth;
  return typeof port === 'number' && port > 0 ? port : undefined;
}

/** A pod that must run on a node when its file set is installed. */
export interface DesiredPod extends Omit<ManifestPod, 'pod'> {
  /** A control-plane component, or the name of a user's pod: `default/static-web`. */
  readonly component: string;
  /** Including the node name, as in the container runtime and the API: `etcd-cp1`, `default/static-web-cp1`. */
  readonly name: string;
}
