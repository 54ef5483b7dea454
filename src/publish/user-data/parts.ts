/**
 * Optional parts that user-data includes if the provider's size limit allows, the most important first. `custom-images` extends `packages`
 * by code that only customized machine images need. The names are part of the JSON output, and the values of `--require`.
 */
export const ADDITIONS = [
  'metadata',
  'containerd',
  'packages',
  'learner-check',
  'backup',
  'custom-images',
  'etcd-check',
] as const;
export type Addition = (typeof ADDITIONS)[number];

/** Additions that do not work without another one. Docker's containerd runs no pods until it is configured. */
export const REQUIRES: Readonly<Partial<Record<Addition, Addition>>> = {
  packages: 'containerd',
  'custom-images': 'packages',
};
