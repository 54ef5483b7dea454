import type { ExtraArg } from '../../config/cluster.ts';
import { locate } from '../../config/tree.ts';
import type { Catalogue } from '../../kubernetes/catalogue.ts';
import type { Component } from '../../kubernetes/component.ts';
import { lastFlag, valuesByName } from '../../kubernetes/flags/command-line.ts';
import { parseGoBool } from '../../kubernetes/values/go-values.ts';
import { etcdMinorFor } from '../../kubernetes/versions/facts.ts';
import { emulatedMinor } from '../../kubernetes/versions/version.ts';
import { type Diagnostic, error, errorAt } from '../../util/errors.ts';
import type { NodeInput } from '../context.ts';
import type { PodComponent } from '../layout.ts';
import type { FlagUse } from '../manifests/flag-use.ts';
import { placeOfFlag } from './place.ts';

/** Checks the name and the values of each flag against the catalogue of the component's version. */
export function checkFlags(
  input: NodeInput,
  component: PodComponent | 'kubelet',
  flags: readonly FlagUse[],
  args: readonly ExtraArg[],
): readonly Diagnostic[] {
  const catalogue = catalogueFor(input);
  return [
    ...checkValues(input, catalogue, component, flags),
    ...args.flatMap((arg) => checkName(catalogue, component, arg)),
    ...checkCharacters(input, component, flags),
  ];
}

function checkValues(
  input: NodeInput,
  catalogue: Catalogue,
  component: Component,
  flags: readonly FlagUse[],
): readonly Diagnostic[] {
  const values = valuesByName(flags);
  const emulated = emulatedMinor(values.get('emulated-version')?.at(-1));
  // with this flag, --runtime-config can enable APIs that the emulated version does not have yet
  const forward = values.get('runtime-config-emulation-forward-compatible')?.at(-1) ?? '';

  const diagnostics: Diagnostic[] = [];
  for (const [name, given] of values) {
    const ignoresEmulation = name === 'runtime-config' && parseGoBool(forward) === true;
    const findings = findingsOf(catalogue, component, name, given, ignoresEmulation ? undefined : emulated);

    const use = lastFlag(flags, name);
    const isDefault = use?.by === 'template';
    // warnings about flags of the template, such as deprecations, are not the user's concern
    const reported = isDefault ? findings.filter((finding) => finding.severity === 'error') : findings;
    if (!reported.length) continue;

    const at = isDefault ? placeOfDefault(input, component, use) : placeOfFlag(input, component, use);
    diagnostics.push(...reported.map((finding) => ({ ...finding, at })));
  }
  return diagnostics;
}

/** Checks an entry of `extraArgs` that does not become a flag: it removes one, or its name is invalid. */
function checkName(catalogue: Catalogue, component: Component, { name, values, at }: ExtraArg): readonly Diagnostic[] {
  const isValidName = FLAG_NAME.test(name);
  if (isValidName && values?.length) return [];

  const findings = catalogue.checkFlag(component, name, []);
  if (!isValidName && !findings.length) return [{ ...error(`${JSON.stringify(name)} is not a valid flag name`), at }];
  return findings.map((finding) => ({ ...finding, at }));
}

function checkCharacters(input: NodeInput, component: Component, flags: readonly FlagUse[]): readonly Diagnostic[] {
  const invalid = flags.filter(({ value = '' }) => NOT_AN_ARGUMENT.test(value));
  return invalid.map((use) => {
    const at = placeOfFlag(input, component, use);
    return errorAt(at, `--${use.name} contains an invalid character (NUL, or half of a surrogate pair)`);
  });
}

/** Names that the shell and Go's flag parser cannot misinterpret. */
const FLAG_NAME = /^[A-Za-z0-9][A-Za-z0-9_.-]*$/;

const NOT_AN_ARGUMENT = /\0|[\ud800-\udbff](?![\udc00-\udfff])|(?<![\ud800-\udbff])[\udc00-\udfff]/;

const cache = new WeakMap<Catalogue, Map<string, readonly Diagnostic[]>>();

/** Most flags are the same on every node, so each is only checked once. */
function findingsOf(
  catalogue: Catalogue,
  component: Component,
  name: string,
  values: readonly string[],
  emulated: number | undefined,
): readonly Diagnostic[] {
  const known = cache.get(catalogue) ?? new Map<string, readonly Diagnostic[]>();
  cache.set(catalogue, known);

  const key = [component, emulated, name, ...values].join('\0');
  const findings = known.get(key) ?? catalogue.checkFlag(component, name, values, emulated);
  known.set(key, findings);
  return findings;
}

/**
 * Where to report an error in a flag that a template sets. A place in the user's template or in spec.values is kept. Otherwise,
 * the built-in template does not match the version, so an error of etcd is reported at its image tag.
 */
function placeOfDefault(input: NodeInput, component: PodComponent | 'kubelet', use: FlagUse) {
  const placed = placeOfFlag(input, component, use);
  if (placed.path === '' || placed.path.startsWith('spec.values')) return placed;
  return component === 'etcd' ? { ...placed, ...locate(input.node.blocks, ['etcd', 'imageTag']) } : placed;
}

/** etcd's flags depend on the version of its image on this node. */
function catalogueFor({ catalogue, cluster, node }: NodeInput): Catalogue {
  if (cluster.etcd.kind === 'external') return catalogue;
  const minor = etcdMinorFor(node.etcd.imageTag, cluster.version.minor);
  return minor === catalogue.etcdMinor ? catalogue : catalogue.withEtcd(minor);
}
