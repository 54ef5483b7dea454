import { familyOf, isAddress } from '../../kubernetes/values/addresses.ts';
import { etcdImageTag, minorFacts } from '../../kubernetes/versions/facts.ts';
import { parseVersion } from '../../kubernetes/versions/version.ts';
import type { Json } from '../../util/json.ts';
import { asText, at, type Tree } from '../tree.ts';

/** The defaults in `fields.ts` that are computed from other fields of the cluster file. */

/** The official package repository of Kubernetes, and Docker's for distributions without a recent containerd. */
export const PUBLIC_PACKAGES = {
  repository: 'https://pkgs.k8s.io/core:/stable:',
  containerd: {
    aptRepository: 'https://download.docker.com/linux',
    dnfRepository: 'https://download.docker.com/linux/rhel/docker-ce.repo',
  },
} as const;

/** The default ranges, by IP family. */
export const SERVICE_SUBNETS = { 4: '10.96.0.0/12', 6: 'fd00:96::/112' } as const;
export const POD_SUBNETS = { 4: '10.244.0.0/16', 6: 'fd00:10:244::/56' } as const;

/** A default that depends on other fields; undefined if the field has no default in this cluster. */
export type DefaultRule = (spec: Tree) => Json | undefined;

const fieldAt = (spec: Tree, path: string) =>
  at(
    spec,
    path.split('.').map((key) => (key === '0' ? 0 : key)),
  );

export const fieldText = (path: string) => (spec: Tree) => asText(fieldAt(spec, path));

/** A rule that gives the default `value` only if the field at `path` is set. */
export const ifSet = (path: string, value: Json) => (spec: Tree) => (fieldAt(spec, path) ? value : undefined);

/**
 * A rule that computes a default from the minor of the Kubernetes version at `path`. It gives no default for an invalid version.
 */
const forMinor = (path: string, convert: (minor: number) => string) => (spec: Tree) => {
  const version = parseVersion(fieldText(path)(spec) ?? '');
  return 'error' in version ? undefined : convert(version.minor);
};

export const emulatedVersion = forMinor('upgrade.from', (minor) => `1.${minor}`);
export const defaultCoreDnsTag = forMinor('kubernetesVersion', (minor) => minorFacts(minor).coreDnsTag);

/** While `spec.upgrade.from` is set, etcd keeps the version of that older Kubernetes, because etcd is difficult to downgrade. */
export const defaultEtcdTag: DefaultRule = (spec) =>
  forMinor('upgrade.from', etcdImageTag)(spec) ?? forMinor('kubernetesVersion', etcdImageTag)(spec);

export const defaultServiceSubnet: DefaultRule = (spec) => {
  const address = fieldText('nodes.0.addresses.0')(spec) ?? '';
  return SERVICE_SUBNETS[isAddress(address) ? familyOf(address) : 4];
};

/** One range for each IP family of the service subnet. Only flannel and Cilium get a default. */
export const defaultPodSubnet: DefaultRule = (spec) => {
  const plugin = fieldText('networking.plugin')(spec);
  if (plugin !== 'flannel' && plugin !== 'cilium') return undefined;

  const services = fieldText('networking.serviceSubnet')(spec)?.split(',') ?? [];
  return services.map((range) => POD_SUBNETS[familyOf(range)]).join(',');
};
