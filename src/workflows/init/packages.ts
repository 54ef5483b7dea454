/**
 * The settings with which a new cluster installs its packages from public repositories, unless a profile chooses other
 * sources.
 */

import { PUBLIC_PACKAGES } from '../../config/merge/default-values.ts';
import { at, type Tree } from '../../config/tree.ts';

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

/** Leaves out the fields that a profile sets, such as a company's mirror. */
export function notInProfiles(fields: readonly PackageField[], inherited: Tree | undefined): readonly PackageField[] {
  const isSet = (field: string) => at(inherited, ['packages', ...field.split('.')]) !== undefined;
  return fields.filter(({ field, alternative = field }) => !isSet(field) && !isSet(alternative));
}
