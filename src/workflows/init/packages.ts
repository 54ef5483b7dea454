import { PUBLIC_PACKAGES } from '../../config/merge/defaults.ts';
import { resolveProfiles } from '../../config/merge/profiles.ts';
import { at } from '../../config/tree.ts';
import type { Workspace } from '../../operation/load-cluster.ts';

/** A field below `spec.packages`. */
interface PackageField {
  readonly field: string;
  readonly value: string | boolean;
  /** Another field that makes this one unnecessary if a profile sets it. */
  readonly alternative?: string;
}

export const PUBLIC_REPOSITORIES: readonly PackageField[] = [
  { field: 'repository', value: PUBLIC_PACKAGES.repository, alternative: 'kubelet.source' },
  {
    field: 'containerd.aptRepository',
    value: PUBLIC_PACKAGES.containerd.aptRepository,
    alternative: 'containerd.source',
  },
  {
    field: 'containerd.dnfRepository',
    value: PUBLIC_PACKAGES.containerd.dnfRepository,
    alternative: 'containerd.source',
  },
];

/** What `--install-packages` sets. */
export const INSTALL_PACKAGES: readonly PackageField[] = [
  ...PUBLIC_REPOSITORIES,
  { field: 'openFirewalld', value: true },
  { field: 'permissiveSelinux', value: true },
];

/** Leaves out the fields that one of these profiles sets, such as a company's mirror. */
export function notInProfiles(
  fields: readonly PackageField[],
  space: Workspace,
  names: readonly string[] = [],
): readonly PackageField[] {
  const wanted = names.map((name) => ({ name }));
  const { profiles } = resolveProfiles(wanted, space);
  const isSet = (field: string) => profiles.some(({ spec }) => at(spec, ['packages', ...field.split('.')]));
  return fields.filter(({ field, alternative = field }) => !isSet(field) && !isSet(alternative));
}
