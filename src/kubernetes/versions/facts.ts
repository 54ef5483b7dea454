import { BootstrapError } from '../../util/errors.ts';
import { VERSIONS } from './default-versions.ts';
import { ETCD_MINORS, type EtcdMinor, etcdMinorOfTag, newestEtcdTag } from './etcd-releases.ts';
import type { Release } from './version.ts';

/** What the rendered files must do differently for each Kubernetes minor version. */

/** Differences between Kubernetes minor versions that affect a control-plane node; throws an internal error for unknown ones. */
export function minorFacts(minor: number) {
  const versions = VERSIONS.kubernetes[`1.${minor}`];
  const etcd = ETCD_MINORS.find((each) => each === versions?.etcd);
  if (!versions || !etcd) throw new BootstrapError('internal', `no facts about Kubernetes 1.${minor}`);

  return {
    minor,
    etcd,
    coreDnsTag: versions.coreDns,
    pauseTag: versions.pause,
    /** Whether probes use the container port `probe-port` or a number (kubernetes/kubernetes#132776). */
    probePort: minor >= 34 ? 'named' : 'number',
    /** Whether kube-controller-manager mounts the flexvolume directory (removed by kubernetes/kubernetes#136423). */
    flexVolumeDir: minor < 36,
    /** apiVersion of AuthenticationConfiguration. */
    authenticationConfigVersion: `apiserver.config.k8s.io/${minor >= 34 ? 'v1' : 'v1beta1'}`,
    /** Whether clients reload a changed CA file automatically (gate ClientsAllowCARotation). */
    clientsReloadAuthorities: minor >= 36,
    /** Whether kubeadm sets the usage keyEncipherment only for RSA keys (pkiutil, canAlgorithmDoKeyEncipherment). */
    onlyRsaEnciphers: minor >= 38,
  };
}

/** The directory that kubeadm 1.35 and older mounts read-write into kube-controller-manager (DirectoryOrCreate). */
export const FLEX_VOLUME = {
  path: '/usr/libexec/kubernetes/kubelet-plugins/volume/exec',
  /** The flag of kube-controller-manager that changes the path. */
  flag: 'flex-volume-plugin-dir',
} as const;

/** The default etcd image tag for a Kubernetes minor version: `3.6.8-0`. */
export function etcdImageTag(minor: number): string {
  return newestEtcdTag(minorFacts(minor).etcd);
}

/**
 * By minor version: the first patch whose kubeadm issues apiserver-kubelet-client without an organization (kubernetes/kubernetes#138957).
 * For 1.35 and older, these are the patches of the month in which the change was backported.
 */
const WITHOUT_ORGANIZATION: Readonly<Record<number, number>> = { 33: 12, 34: 8, 35: 5, 36: 1 };

/** The organization in the subject of apiserver-kubelet-client; undefined if kubeadm sets none. */
export function kubeletClientOrganization({ minor, patch }: Pick<Release, 'minor' | 'patch'>): string | undefined {
  return patch < (WITHOUT_ORGANIZATION[minor] ?? 0) ? 'kubeadm:cluster-admins' : undefined;
}

/** The etcd minor version of an image tag; for a tag without a version, the default of the Kubernetes minor version. */
export function etcdMinorFor(tag: string, minor: number): EtcdMinor {
  return etcdMinorOfTag(tag) ?? minorFacts(minor).etcd;
}
