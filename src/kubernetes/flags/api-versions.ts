import { suggest } from '../../util/advice.ts';
import { type Diagnostic, error, warning } from '../../util/errors.ts';
import { didYouMean, quote } from '../../util/text.ts';
import { parseGoBool } from '../values/go-values.ts';
import { absence, availabilityIn, availableIn, type Histories, type Program } from '../versions/history.ts';
import { minorText } from '../versions/version.ts';

/** The flag `--runtime-config` of kube-apiserver, which enables and disables API versions. */

/** Keys of --runtime-config that select several versions. */
const MATCHERS = ['api/all', 'api/ga', 'api/beta', 'api/alpha'];

/** The pairs of --runtime-config: the last one with the same key takes effect (component-base/cli/flag/configuration_map.go). */
export function readRuntimeConfig(values: readonly string[]): ReadonlyMap<string, string> {
  const pairs = values.flatMap((value) => value.split(',').filter((pair) => pair !== ''));
  return new Map(
    pairs.map((pair) => {
      const [, key = '', value = ''] = /^([^=]*)=?(.*)$/s.exec(pair) ?? [];
      // all spellings of the core group, which has no name, become `v1` (pkg/controlplane/apiserver/options/options.go, Complete)
      return [key.trim().replace(/^(?:api)?\/v1$|^(?:api\/)?v1(?:\/.*)?$/s, 'v1'), value.trim()];
    }),
  );
}

/**
 * Reports keys and values of --runtime-config with which kube-apiserver does not start
 * (k8s.io/apiserver/pkg/server/resourceconfig/helpers.go, MergeAPIResourceConfigs).
 * @param versions the API versions that it can decode, each with the resources that it serves
 * @param emulated the minor version that it emulates
 */
export function checkRuntimeConfig(
  program: Program,
  versions: Histories,
  values: readonly string[],
  emulated = program.minor,
): readonly Diagnostic[] {
  const found = [...readRuntimeConfig(values)].flatMap(([key, value]) => {
    if (key === 'api/legacy') return warning(`${quote(key)} has no effect`, 'remove it');
    if (MATCHERS.includes(key)) {
      if (value === 'true' || value === 'false') return [];
      return error(`${key}=${value} is not valid`, `write ${key}=true or false`);
    }

    const keyProblem = checkKey(program, versions, key, emulated);
    if (keyProblem) return keyProblem;
    if (value === '' || parseGoBool(value) !== undefined) return [];
    return error(`${quote(value)} is not a boolean`, `write ${key}=true or false`);
  });

  return found.map((diagnostic) => ({ ...diagnostic, message: `--runtime-config: ${diagnostic.message}` }));
}

function checkKey(program: Program, versions: Histories, key: string, emulated: number): Diagnostic | undefined {
  if (key === 'v1') return undefined;

  const [group = '', version, resource, ...more] = key.split('/');
  if (version === undefined || more.length) {
    return error(`${quote(key)} is not an API version`, 'write it like batch/v1=true or batch/v1/cronjobs=true');
  }

  const groupVersion = `${group}/${version}`;
  const versionsOfGroup = Object.keys(versions).filter((name) => name.startsWith(`${group}/`));
  const absent = absence(program, versions, groupVersion, `API version ${groupVersion}`);
  if (absent) return { ...absent, hint: absent.hint ?? `its group has ${versionsOfGroup.join(', ') || 'no versions'}` };

  if (resource !== undefined && resource !== resource.toLowerCase())
    return error(`${quote(resource)} is not a resource`, `write ${groupVersion}/${resource.toLowerCase()}`);

  const emulatedVersion = availabilityIn({ ...program, minor: emulated }, versions, groupVersion);
  if (emulatedVersion.kind === 'later') {
    const message = `${groupVersion} was added in ${emulatedVersion.from}, but kube-apiserver emulates 1.${emulated}`;
    return error(message, `set it after ${suggest('bootstrap upgrade --finish')}`);
  }

  return checkResource(program, versions, groupVersion, resource);
}

/** Warns if an API version serves nothing, or not this resource. */
function checkResource(
  program: Program,
  versions: Histories,
  groupVersion: string,
  resource: string | undefined,
): Diagnostic | undefined {
  const minor = minorText(program);
  const resources = availableIn(program, versions).get(groupVersion)?.split(' ') ?? [];
  const servesNothing = resources[0] === '';
  if (servesNothing) return warning(`${groupVersion} has no resources in ${minor}`, 'remove it');

  if (resource === undefined || resources.includes(resource)) return undefined;
  return warning(`${groupVersion} has no ${resource} in ${minor}`, didYouMean(resource, resources));
}

/**
 * API versions that the previous minor version serves, and that this one cannot decode. Objects that are stored in them would be
 * unreadable after an upgrade.
 */
export function undecodableVersions(minor: number, versions: Histories): readonly string[] {
  const program = { name: 'kube-apiserver', major: 1, minor } as const;
  return Object.keys(versions).filter((name) => {
    const before = availabilityIn({ ...program, minor: minor - 1 }, versions, name);
    const wasServed = before.kind === 'there' && before.is !== '';
    return wasServed && availabilityIn(program, versions, name).kind === 'removed';
  });
}
