import { asList, at, entriesOf, type Tree, toJson } from '../../../config/tree.ts';
import { errorFrom, type ValueProblem, warningFrom, withHint } from '../../../kubernetes/problem.ts';
import { isQualifiedName } from '../../../kubernetes/values/names.ts';
import { isOnlyUnit, isQuantity, thousandthsOf } from '../../../kubernetes/values/quantity.ts';
import type { Diagnostic } from '../../../util/errors.ts';
import { errorAt, warningAt } from '../../../util/errors.ts';
import { didYouMean } from '../../../util/text.ts';
import { keysIn, locateKey } from '../parts.ts';

/**
 * Rules for the requests and limits of a pod. The comments name the functions of Kubernetes' pkg/apis/core/validation that they repeat.
 */

const STANDARD = ['cpu', 'memory', 'ephemeral-storage'];
const MEGABYTE_IN_THOUSANDTHS = 1e9;
const HUGE_PAGES = 'hugepages-';

const isHugePages = (name: string) => name.startsWith(HUGE_PAGES);
/** A resource of a device plugin, such as `nvidia.com/gpu` (pkg/apis/core/helper, IsExtendedResourceName). */
const isExtended = (name: string) => name.includes('/') && !name.includes('kubernetes.io/');

/** Checks `resources` of a container like validateResourceRequirements of pkg/apis/core/validation. */
export function checkResources(resources: Tree, minor: number): readonly Diagnostic[] {
  const check = (list: string, name: string, value: Tree) =>
    (minor >= 38 && name === 'swap' ? checkLimitOnly : checkAmount)(resources, list, name, value);
  const diagnostics = ['requests', 'limits'].flatMap((list) =>
    entriesOf(at(resources, [list])).flatMap(([name, value]) => check(list, name, value) ?? []),
  );

  const names = [...keysIn(resources, 'requests'), ...keysIn(resources, 'limits')];
  if (names.some(isHugePages) && !names.includes('cpu') && !names.includes('memory'))
    diagnostics.push(errorAt(resources, 'huge pages also need a request or limit of cpu or memory'));
  return diagnostics;
}

/** Checks `spec.resources` like validatePodResources, except for huge pages, which get defaults from the containers. */
export function checkPodResources(resources: Tree, spec: Tree, minor: number): readonly Diagnostic[] {
  const check = (list: string, name: string, value: Tree) => {
    if (minor >= 38 && (name === 'swap' || name === 'pids')) return checkLimitOnly(resources, list, name, value);

    const problem = podAmountProblem(spec, list, name, value);
    return problem ? errorFrom(locateKey(resources, list, name), problem) : checkAmount(resources, list, name, value);
  };

  return ['requests', 'limits'].flatMap((list) =>
    entriesOf(at(resources, [list]))
      .filter(([name]) => !isHugePages(name))
      .flatMap(([name, value]) => check(list, name, value) ?? []),
  );
}

/** validatePodResourceName, and validatePodResourceConsistency without init containers */
function podAmountProblem(spec: Tree, list: string, name: string, value: Tree): ValueProblem {
  if (name !== 'cpu' && name !== 'memory') return withHint('cannot be set for a whole pod', 'move it to a container');

  const amount = toJson(value);
  if (!isQuantity(amount)) return false;
  const ofContainers = asList(at(spec, ['containers'])).map((container) => {
    // a request defaults to the limit
    const found = at(container, ['resources', list, name]) ?? at(container, ['resources', 'limits', name]);
    const own = found && toJson(found);
    return isQuantity(own) ? thousandthsOf(own) : 0;
  });

  // the pod's request must cover all containers together, and its limit the largest container
  const needed = list === 'requests' ? ofContainers.reduce((sum, each) => sum + each, 0) : Math.max(...ofContainers);
  return (
    needed > 0 &&
    needed > thousandthsOf(amount) &&
    withHint(`${amount} is less than the ${list} of the containers`, 'raise it')
  );
}

/** A limit without a request, which 1.38 added: `swap`, or `pids` for an entire pod (IsLimitOnlyResource, validatePIDResourceValue). */
function checkLimitOnly(resources: Tree, list: string, name: string, value: Tree): Diagnostic | undefined {
  const amount = String(toJson(value)).trim();
  // the bounds are in thousandths too
  const isOutOfRange = name === 'pids' && (thousandthsOf(amount) < 128_000 || thousandthsOf(amount) > 16_384_000);
  const problem =
    (list === 'requests' && withHint('can only be a limit', 'move it to limits')) ||
    amountProblem(name, amount) ||
    (isQuantity(amount) && isOutOfRange && `${amount} is not between 128 and 16384`);
  return problem ? errorFrom(locateKey(resources, list, name), problem) : undefined;
}

function checkAmount(resources: Tree, list: string, name: string, value: Tree): Diagnostic | undefined {
  const amount = String(toJson(value)).trim();
  if (isOnlyUnit(amount)) return warningAt(value, `${amount} has no number, so it counts as 0`, 'add one');
  // a wrong type is reported when the manifest is read
  if (value.kind !== 'scalar' || !isQuantity(amount)) return undefined;

  const problem =
    nameProblem(name) ||
    amountProblem(name, amount) ||
    (list === 'requests' && requestProblem(name, amount, at(resources, ['limits', name])));
  if (problem) return errorFrom(locateKey(resources, list, name), problem);

  const warning = fractionProblem(name, amount);
  return warning ? warningFrom(value, warning) : undefined;
}

/** validateContainerResourceName */
function nameProblem(name: string): ValueProblem {
  const isKnown = STANDARD.includes(name) || isHugePages(name) || name.includes('/');
  if (isKnown && isQualifiedName(name) && !(isExtended(name) && name.startsWith('requests.'))) return false;

  const all = `use ${STANDARD.join(', ')}, hugepages-SIZE, or a name with a domain, such as nvidia.com/gpu`;
  return withHint('is not a resource', didYouMean(name, STANDARD) ?? all);
}

/** ValidateResourceQuantityValue, validateResourceQuantityHugePageValue */
function amountProblem(name: string, amount: string): ValueProblem {
  const thousandths = thousandthsOf(amount);
  if (thousandths < 0) return `${amount} is negative`;
  if (isExtended(name)) return thousandths % 1000 !== 0 && `${amount} is not a whole number`;
  if (!isHugePages(name)) return false;

  const pageSize = name.slice(HUGE_PAGES.length);
  const isMultiple = Math.ceil(thousandths / 1000) % (thousandthsOf(pageSize) / 1000) === 0;
  return !isMultiple && `${amount} is not a multiple of the page size ${pageSize}`;
}

function requestProblem(name: string, request: string, limitTree: Tree | undefined): ValueProblem {
  const mustEqual = isExtended(name) || isHugePages(name);
  if (!limitTree) return mustEqual && withHint('needs a limit', `set limits.${name} to ${request}`);

  const limit = toJson(limitTree);
  if (!isQuantity(limit)) return false;
  const excess = thousandthsOf(request) - thousandthsOf(limit);
  if (mustEqual) return excess !== 0 && `${request} must equal the limit of ${limit}`;
  return (
    excess > 0 && withHint(`${request} is more than the limit of ${limit}`, 'lower the request, or raise the limit')
  );
}

/** The API server warns about fractions of bytes (pkg/api/pod/warnings.go). `1000m` is a whole byte, but the same mistake. */
function fractionProblem(name: string, amount: string): ValueProblem {
  const thousandths = thousandthsOf(amount);
  if ((name !== 'memory' && name !== 'ephemeral-storage') || !thousandths) return false;
  // 0.1Gi is a fraction too, and is stored as 107374182400m, but rounding it does no harm
  if (thousandths >= MEGABYTE_IN_THOUSANDTHS) return false;

  if (amount.endsWith('m'))
    return withHint(
      `${amount} is ${thousandths / 1000} bytes, because "m" means thousandths`,
      `write ${amount.slice(0, -1)}Mi`,
    );
  return (
    thousandths % 1000 !== 0 && withHint(`${amount} is not a whole number of bytes`, 'write an amount such as 512Mi')
  );
}
