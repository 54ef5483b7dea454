/** Finds out which processes of a node read a certificate or key, and what a change of that file restarts. */

import { dirname, resolve } from 'node:path/posix';
import type { Component } from '../../kubernetes/component.ts';
import { fileFlag, pathsInFlag, reloadSeconds } from '../../kubernetes/flags/file-flags.ts';
import { mountsOf, onHost } from '../../render/check/mounts.ts';
import type { ProcessKubeconfig } from '../../render/credentials/kubeconfig.ts';
import type { NodeDraft } from '../../render/draft-node.ts';
import { KUBE_VIP_KUBECONFIG } from '../../render/load-balancer/kube-vip.ts';
import type { FlagUse } from '../../render/manifests/flag-use.ts';
import { type Json, listAt, textAt } from '../../util/json.ts';
import type { PlacedFile } from './inventory.ts';

/** A file that a process on a node reads. */
export interface FileUse {
  readonly component: Component | 'kube-vip';
  /** The flag, kubeconfig or field that refers to the file: `--tls-cert-file`, `/etc/kubernetes/scheduler.conf`, `tlsCertFile`. */
  readonly by: string;
  readonly path: string;
  /** Maximum seconds until it notices a change, if it does so at all; 0 = with its next connection. */
  readonly reloadSeconds: number;
}

/** The files that processes of a node read, from manifests, kubeconfigs and the kubelet's configuration. */
export function fileUses({ pods, kubelet, kubeconfigs }: NodeDraft): readonly FileUse[] {
  const ofPods = pods.flatMap((pod) => {
    const mounts = mountsOf(pod);
    return usesInFlags(pod.component, pod.flags, kubeconfigs, (path) => onHost(mounts, path));
  });
  const ofKubelet = kubelet
    ? [...usesInFlags('kubelet', kubelet.flags, kubeconfigs, (path) => path), ...usesInKubeletConfig(kubelet.config)]
    : [];

  // kube-vip has no flag for its kubeconfig, and uses client-go like the scheduler
  const ofKubeVip = kubeconfigs
    .filter(({ path }) => path === KUBE_VIP_KUBECONFIG)
    .flatMap(filesInKubeconfig)
    .map(
      (path): FileUse => ({
        component: 'kube-vip',
        by: KUBE_VIP_KUBECONFIG,
        path,
        reloadSeconds: reloadSeconds('kube-scheduler', 'kubeconfig'),
      }),
    );

  const uses = [...ofPods, ...ofKubelet, ...ofKubeVip];
  const unique = new Map(uses.map((use) => [[use.component, use.by, use.path].join('\n'), use]));
  return [...unique.values()];
}

function usesInFlags(
  component: Component,
  flags: readonly FlagUse[],
  kubeconfigs: readonly ProcessKubeconfig[],
  toHostPath: (path: string) => string,
): readonly FileUse[] {
  const uses: FileUse[] = [];
  for (const { name, value } of flags) {
    if (value === undefined || fileFlag(component, name)?.access !== 'read') continue;

    for (const path of pathsInFlag(component, name, value).map(toHostPath)) {
      uses.push({ component, by: `--${name}`, path, reloadSeconds: reloadSeconds(component, name) });

      const kubeconfig = kubeconfigs.find((each) => each.path === path);
      if (!kubeconfig) continue;
      const seconds = reloadSeconds(component, 'kubeconfig');
      for (const file of filesInKubeconfig(kubeconfig))
        uses.push({ component, by: path, path: toHostPath(file), reloadSeconds: seconds });
    }
  }
  return uses;
}

function filesInKubeconfig({ path, data }: ProcessKubeconfig): readonly string[] {
  const users = listAt(data, 'users');
  const files = [
    ...listAt(data, 'clusters').map((entry) => textAt(entry, 'cluster', 'certificate-authority')),
    ...['client-certificate', 'client-key'].flatMap((field) => users.map((entry) => textAt(entry, 'user', field))),
  ];
  return files.filter(Boolean).map((file) => resolve(dirname(path), file));
}

/** Fields of a KubeletConfiguration for certificates and keys, with their flags. */
const CONFIG_FIELDS = [
  ['authentication.x509.clientCAFile', 'client-ca-file'],
  ['tlsCertFile', 'tls-cert-file'],
  ['tlsPrivateKeyFile', 'tls-private-key-file'],
] as const;

function usesInKubeletConfig(config: Json): readonly FileUse[] {
  return CONFIG_FIELDS.flatMap(([by, flag]) => {
    const path = textAt(config, ...by.split('.'));
    return path ? [{ component: 'kubelet', by, path, reloadSeconds: reloadSeconds('kubelet', flag) } as const] : [];
  });
}

/** The effect of changing certificates or keys on a node. */
export interface OnChange {
  /** `own`: the kubelet renews its certificate itself, and uses this one only if it has none. */
  readonly kind: 'reload' | 'restart' | 'own' | 'nothing';
  /** Pods restarted by the kubelet, and the kubelet restarted by `apply`. */
  readonly restarts: readonly string[];
  /** Maximum seconds until its readers reload it; 0 = with the next connection. */
  readonly seconds: number | undefined;
  /** `reload within 1 min`, `restart kube-apiserver`. */
  readonly text: string;
}

/**
 * The effect of changing these files. Whether anything restarts is decided by the file set (`effect` of each file).
 * @param uses of all files of that node
 * @param rotatesItself whether `files` contain the client certificate of a kubelet that renews its own
 */
export function onChange(files: readonly PlacedFile[], uses: readonly FileUse[], rotatesItself = false): OnChange {
  const restarts = [...new Set(files.flatMap(restartsBy))].sort();
  if (restarts.length) return { kind: 'restart', restarts, seconds: undefined, text: `restart ${restarts.join(', ')}` };
  if (rotatesItself) return { kind: 'own', restarts, seconds: undefined, text: 'the kubelet renews its own' };

  const paths = new Set(files.map(({ path }) => path));
  const seconds = uses.filter(({ path }) => paths.has(path)).map((use) => use.reloadSeconds);
  if (!seconds.length) return { kind: 'nothing', restarts, seconds: undefined, text: 'nothing: no process uses it' };

  const most = Math.max(...seconds);
  const text = most ? `reload within ${Math.ceil(most / 60)} min` : 'reload with the next connection';
  return { kind: 'reload', restarts, seconds: most, text };
}

/** The processes that restart if this file changes. */
export function restartsBy({ effect }: Pick<PlacedFile, 'effect'>): readonly string[] {
  switch (effect.kind) {
    case 'pods':
      return [...effect.pods, ...(effect.kubelet ? ['kubelet'] : [])];
    case 'manifest':
      return [effect.pod];
    case 'kubelet':
    case 'kubelet-unit':
      return ['kubelet'];
    case 'runtime':
      return ['containerd'];
    case 'none':
      return [];
  }
}
