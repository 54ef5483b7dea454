import { DEFAULT_VERSION } from '../../kubernetes/versions/version.ts';
import { suggest } from '../../util/advice.ts';
import { type Diagnostic, errorAt } from '../../util/errors.ts';
import { API_VERSION, apiVersionOf } from '../api-version.ts';
import type { Profile } from '../merge/profiles.ts';
import { PROTECTIONS_PROFILE } from '../merge/protections.ts';
import type { ProfileRequest } from '../profiles/find.ts';
import { at, type Tree } from '../tree.ts';

/**
 * Checks three rules: only the cluster file can have `spec.exceptions`; the current apiVersion requires `kubernetesVersion`; and
 * the old apiVersion cannot use the built-in profile `protections`.
 * @param spec merged with the profiles and defaults
 * @param requests the profiles that were asked for
 * @param profiles the profiles that were loaded
 */
export function* checkApiVersion(
  document: Tree,
  spec: Tree,
  requests: readonly ProfileRequest[],
  profiles: readonly Profile[],
): Generator<Diagnostic> {
  for (const exceptions of profiles.flatMap((profile) => at(profile.spec, ['exceptions']) ?? []))
    yield errorAt(exceptions, 'cannot be set by a profile', 'move it to the file of each cluster that needs it');

  if (apiVersionOf(document) === API_VERSION) {
    const hint = `add \`kubernetesVersion: ${DEFAULT_VERSION}\` for a new cluster. For an existing one, undo the change of apiVersion, and run ${suggest('bootstrap config migrate')}`;
    if (at(spec, ['kubernetesVersion'])?.origin.kind === 'default')
      yield errorAt({ path: 'spec', origin: spec.origin }, '"kubernetesVersion" is missing', hint);
    return;
  }

  // the old apiVersion: `protections` was asked for, but is not among the loaded profiles
  const request = requests.find(({ name }) => name === PROTECTIONS_PROFILE);
  if (request && !profiles.some(({ name }) => name === PROTECTIONS_PROFILE))
    yield errorAt(
      request.at,
      `needs \`apiVersion: ${API_VERSION}\``,
      `remove it, and run ${suggest('bootstrap config migrate')}`,
    );
}
