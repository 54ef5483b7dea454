import data from '../versions.json' with { type: 'json' };

/** The content of `versions.json`, the only place for default versions. `npm run versions` compares it with upstream. */
export interface DefaultVersions {
  /** The Kubernetes minor version of new clusters: `1.37`. */
  readonly default: string;
  /** The supported minor versions, oldest first. */
  readonly kubernetes: Readonly<Record<string, MinorVersions>>;
  /**
   * By Kubernetes minor version: the first patch of each containerd minor version that is tested with it, oldest first (containerd's
   * RELEASES.md, "Kubernetes Support"). All later ones are supported too.
   */
  readonly containerd: Readonly<Record<string, string>>;
  /** The minor version of containerd that new nodes get: an LTS version. */
  readonly defaultContainerd: string;
  /** The image tag of the newest patch, by minor version. */
  readonly etcd: Readonly<Record<keyof typeof data.etcd, string>>;
  /**
   * HAProxy stays on an LTS version. keepalived's image is from a third party, because the project publishes none
   * (github.com/acassen/keepalived/issues/2309). Avoid kube-vip 1.2.2: its leader election used the virtual IP that it was to hold.
   */
  readonly images: Readonly<Record<ImageName, { readonly repository: string; readonly tag: string }>>;
  /** The chart version that messages and docs suggest. */
  readonly cilium: string;
  /** The version of Helm in bootstrap's container image. */
  readonly helm: string;
  /** Versions that `npm run versions` does not ask about again: `haproxy 3.5`. */
  readonly declined: readonly string[];
}

interface MinorVersions {
  /** The newest patch: `v1.36.2`. */
  readonly newest: string;
  /** The last day with fixes: `2027-06-28`. */
  readonly endOfLife: string;
  /** What its kubeadm uses (`kubeadm config images list`): etcd's minor version, and the tags of CoreDNS and pause. */
  readonly etcd: string;
  readonly coreDns: string;
  readonly pause: string;
}

export type ImageName = keyof typeof data.images;

export const VERSIONS: DefaultVersions = data;
