import {
  BootstrapError,
  type Diagnostic,
  diagnosticsOf,
  errorAt,
  type Located,
  type Origin,
  type Place,
  placedError,
} from '../../util/errors.ts';
import { API_VERSION } from '../api-version.ts';
import { withName } from '../merge/defaults.ts';
import { withListForms } from '../merge/layers.ts';
import type { Profile } from '../merge/profiles.ts';
import { readYaml } from '../read/read-yaml.ts';
import { validateDocument } from '../schema/validate-document.ts';
import { asText, at, child, fromJson, isNull, mergeTrees, setAt, type Tree } from '../tree.ts';
import { checkValues } from './check-values.ts';
import type { ProfileText } from './find.ts';
import { type ValuesSchema, withValueDefaults } from './values-schema.ts';

/**
 * A profile can compute a part of its settings from `spec.values`, with a template `cluster.yaml.hbs`. This file fills these
 * templates before the profiles are merged. To "fill" a template is to run it with these values.
 */

/** What `cluster.yaml.hbs` can use. No template can change these, so the results do not depend on each other. */
export interface ProfileView {
  readonly values: Tree;
  /** `metadata.name` */
  readonly name: Tree;
  /** All profiles of the cluster. The template can include partials from their template folders. */
  readonly profiles: readonly Profile[];
}

export interface FilledProfile {
  readonly text: string;
  /** Converts a place in the text to that in the template, and lists the settings on which this line depends. */
  readonly sourceOf: (place: Place) => { readonly place: Place; readonly uses: readonly Located[] };
  /** The variables that the template uses. */
  readonly names: readonly string[];
  readonly warnings: readonly Diagnostic[];
}

/** @throws BootstrapError with the errors in the template */
export type FillProfile = (template: ProfileText, view: ProfileView) => FilledProfile;

/** The profiles of a cluster, after the values of the cluster were applied to them. */
export interface FilledProfiles {
  /** `spec` includes the result of the template. */
  readonly profiles: readonly Profile[];
  /** In merge order: the spec of each profile, then the result of its template. */
  readonly specs: readonly Tree[];
  /** `spec.values`, merged, and with the defaults of the schemas. */
  readonly values: Tree;
  readonly schemas: readonly ValuesSchema[];
  /** The variables that the templates use. */
  readonly names: readonly string[];
  readonly diagnostics: readonly Diagnostic[];
  readonly hasFailed: boolean;
}

/** Merges the values of the profiles and the cluster file, adds the defaults of the schemas, and fills the template of each profile. */
export function fillProfiles(document: Tree, profiles: readonly Profile[], fill?: FillProfile): FilledProfiles {
  const diagnostics: Diagnostic[] = [];
  const orReport = <T>(work: () => T): T | undefined => {
    try {
      return work();
    } catch (error) {
      if (!(error instanceof BootstrapError)) throw error;
      diagnostics.push(...diagnosticsOf(error));
      return undefined;
    }
  };

  let values = mergedValues(document, profiles);
  const schemas = profiles.flatMap(({ schema }) => schema ?? []);
  // the default of a later profile takes precedence, because a default is only added to what is missing
  for (const schema of schemas.toReversed()) values = orReport(() => withValueDefaults(values, schema)) ?? values;

  const names: string[] = [];
  const name = child(withName(at(document, ['metadata'])), 'name') as Tree;
  const results = profiles.map(({ name: profile, template }) => {
    const filled = template && fill && orReport(() => fill(template, { values, name, profiles }));
    if (!filled) return undefined;

    names.push(...filled.names);
    diagnostics.push(...filled.warnings);
    return orReport(() => readResult(profile, template.file, filled));
  });

  return {
    profiles: profiles.map((profile, i) => ({ ...profile, spec: mergeTrees(profile.spec, results[i]) as Tree })),
    specs: profiles.flatMap(({ spec }, i) => [spec, results[i] ?? []].flat()),
    values,
    schemas,
    names,
    diagnostics,
    hasFailed: diagnostics.some(({ severity }) => severity === 'error'),
  };
}

function mergedValues(document: Tree, profiles: readonly Profile[]): Tree {
  const own = at(document, ['spec']) ?? document;
  const empty = fromJson({}, 'spec.values', own.origin);
  const layers = [...profiles.map(({ spec }) => spec), own].flatMap((spec) => child(spec, 'values') ?? []);
  const merged = layers.reduce<Tree | undefined>(mergeTrees, undefined);
  return merged?.kind === 'map' ? merged : empty;
}

/** Fields that the result of a template must not set, because they are the input of the templates. */
const TEMPLATE_INPUTS = [
  { path: ['metadata'], hint: 'only the cluster file can set it' },
  { path: ['spec', 'values'], hint: 'set defaults in spec.values of the profile, or in its values.schema.json' },
  { path: ['spec', 'profiles'], hint: 'use `extends` in the profile' },
];

/** The `spec` in the result of a template; undefined if it is empty. */
function readResult(profile: string, file: string, { text, sourceOf }: FilledProfile): Tree | undefined {
  const origin = (place: Place): Origin => ({ kind: 'profile', profile, ...sourceOf(place) });
  const invalid = (diagnostics: readonly Diagnostic[]) =>
    new BootstrapError('cluster-file', `the result of ${file} is invalid`, { diagnostics });

  const { documents, diagnostics } = readYaml({ file, text, origin });
  if (diagnostics.length) throw invalid(diagnostics);

  const [written, second] = documents;
  if (second) throw placedError(second, 'a second document starts here; a cluster file contains only one');
  if (!written || isNull(written)) return undefined;
  if (written.kind !== 'map') throw placedError(written, 'must be a map', 'start the template with `spec:`');

  // `apiVersion` and `kind` are optional
  const head = fromJson({ apiVersion: API_VERSION, kind: 'Cluster' }, '', written.origin);
  const document = withListForms(mergeTrees(head, written) as Tree);
  const given = child(document, 'spec');
  const spec = given && !isNull(given) ? given : fromJson({}, 'spec', written.origin);

  const problems = [
    ...validateDocument(
      setAt(document, ['spec'], spec),
      asText(child(document, 'kind')) === 'Profile' ? 'Profile' : 'Cluster',
    ),
    ...TEMPLATE_INPUTS.flatMap(({ path, hint }) => {
      const field = at(document, path);
      return field
        ? errorAt(field, 'cannot be set by a template, because it decides how templates are filled', hint)
        : [];
    }),
  ];
  if (problems.length) throw invalid(problems);
  return spec;
}

/**
 * Checks the values against the schemas of all profiles.
 * @param spec merged, with the defaults of the schemas
 */
export function checkDeclaredValues(document: Tree, spec: Tree, profiles: readonly Profile[]): readonly Diagnostic[] {
  return profiles.flatMap(({ schema }) => {
    if (!schema) return [];

    const otherSchemas = profiles.flatMap((other) => (other.schema && other.schema !== schema ? other.schema : []));
    const otherValues = profiles.flatMap((other) => (other.schema ? [] : (child(other.spec, 'values') ?? [])));
    try {
      return checkValues(schema, { spec, own: at(document, ['spec']) ?? document, otherSchemas, otherValues });
    } catch (error) {
      if (!(error instanceof BootstrapError)) throw error;
      return diagnosticsOf(error);
    }
  });
}
