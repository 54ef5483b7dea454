import { DEFAULT_VERSION } from '../../kubernetes/versions/version.ts';
import { suggest } from '../../util/advice.ts';
import { type Diagnostic, errorAt } from '../../util/errors.ts';
import { API_VERSION, apiVersionOf } from '../api-version.ts';
import type { Profile } from '../merge/profiles.ts';
import { PROTECTIONS_PROFILE } from '../merge/protections.ts';
import type { ProfileRequest } from '../profiles/find.ts';
import { at, type Tree } from '../tree.ts';

/** What the cluster file itself must state, and what its version allows. */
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

  const request = requests.find(({ name }) => name === PROTECTIONS_PROFILE);
  if (request && !profiles.some(({ name }) => name === PROTECTIONS_PROFILE))
    yield errorAt(
      request.at,
      `needs \`apiVersion: ${API_VERSION}\``,
      `remove it, and run ${suggest('bootstrap config migrate')}`,
    );
}
