import { readObject, retryFor } from '../../clients/api-retry.ts';
import type { ApiObject } from '../../kubernetes/api/objects.ts';
import { type Addon, type AddonObject, isDefinition } from '../../render/cluster/addons.ts';
import { type LoadedChart, type RenderedChart, releaseName } from '../../render/cluster/charts.ts';
import { objectName, objectPath } from '../../render/cluster/object.ts';
import { mapConcurrent } from '../../util/concurrency.ts';
import { BootstrapError } from '../../util/errors.ts';
import { below, isMap, type Json, type JsonMap, listAt, sameJson, textAt } from '../../util/json.ts';
import { groupByKey, listed } from '../../util/text.ts';
import { openDiscovery, resolveObject } from '../objects/discovery.ts';
import { type AddonsContext, type DesiredAddons, isInInventory, keyOf, owningRelease } from './addon-run.ts';

/**
 * Decides which file or chart may apply each CustomResourceDefinition. Several can contain a copy of the same one, and replacing
 * it with an older copy removes fields from its stored objects. A chart has definitions in its folder `crds/`
 * (`chart.definitions`), which bootstrap applies, or among its templates (`chart.objects`), which Helm installs. The "owner" of
 * a definition from `crds/` is the release whose record in the inventory lists it.
 */

/** The same object in another list of objects, if it is there. */
const copyIn = (objects: readonly AddonObject[], object: AddonObject) =>
  objects.find((each) => each.name === object.name && keyOf(each) === keyOf(object));

/** The file in `addons/` that contains this object. */
export const fileWith = ({ files }: DesiredAddons, object: AddonObject): Addon | undefined =>
  files.find(({ objects }) => copyIn(objects, object));

const hasSameSpec = (a: JsonMap, b: JsonMap): boolean => sameJson(a['spec'], b['spec']);

/** The other charts whose copy of an object conflicts with this chart's: it differs, or both charts have it among their templates. */
export function conflictingCharts(
  { charts }: DesiredAddons,
  chart: RenderedChart,
  object: AddonObject,
): readonly RenderedChart[] {
  const isTemplate = !copyIn(chart.definitions, object);
  return charts.filter((other) => {
    const inRelease = isDefinition(object) ? copyIn(other.objects, object) : undefined;
    const copy = inRelease ?? copyIn(other.definitions, object);
    if (other === chart || !copy) return false;

    const isInBothReleases = isTemplate && inRelease !== undefined;
    return isInBothReleases || !hasSameSpec(copy.data, object.data);
  });
}

type Conflict = readonly [owner: string, object: string];

/** @throws BootstrapError `refused` if there are conflicts */
function rejectConflicts(chart: RenderedChart, conflicts: readonly Conflict[]): void {
  const [first] = groupByKey(conflicts);
  if (!first) return;

  const [owner, objects] = first;
  const message = `${releaseName(chart)} would replace the copies that ${owner} has of ${listed(objects, 3)}`;
  throw new BootstrapError('refused', message, {
    hint: 'set `skipCRDs: true` for the chart with the older copies. If they are among its templates, turn them off in its values',
  });
}

/**
 * Checks objects that the chart does not own yet.
 * @throws BootstrapError `refused` if another chart has a conflicting copy of one
 */
export function rejectConflictingCopies(
  desired: DesiredAddons,
  chart: RenderedChart,
  objects: readonly AddonObject[],
): void {
  const conflicts = objects
    .filter((object) => !fileWith(desired, object))
    .flatMap((object) =>
      conflictingCharts(desired, chart, object).map((other): Conflict => [releaseName(other), objectName(object)]),
    );
  rejectConflicts(chart, conflicts);
}

type Verdict =
  | { readonly kind: 'apply' }
  /** Another chart has the same copy. */
  | { readonly kind: 'shared' }
  | { readonly kind: 'conflict'; readonly owner: string }
  /** The live object is left unchanged, with a warning. */
  | { readonly kind: 'left'; readonly why: string };

export const WOULD_LOSE_FIELDS = 'the copy in the chart lacks versions or fields, which stored objects would lose';

/**
 * The objects in `crds/` that a changed chart applies, and owns afterwards. Reports those that it leaves unchanged.
 * @param isUpgrade the chart's version increases; only then may its copy remove fields from a definition that it owns
 * @throws BootstrapError `refused` if it would replace the copy of another chart
 */
export async function ownDefinitions(context: AddonsContext, chart: RenderedChart, isUpgrade: boolean) {
  const { api, charts } = context;
  const find = openDiscovery(api);

  async function readLive(object: AddonObject): Promise<ApiObject | undefined> {
    const found = await resolveObject(object, find);
    return found && readObject<ApiObject>(api, objectPath(found), objectName(found), retryFor(10));
  }

  async function judge(object: AddonObject): Promise<Verdict> {
    const file = fileWith(context, object);
    if (file) return { kind: 'left', why: `the copy in addons/${file.name} takes precedence` };

    // if the templates of any chart contain the definition, Helm manages it, whatever the inventory says
    const inRelease = isDefinition(object) && charts.some((other) => copyIn(other.objects, object));
    const isOwner = !inRelease && isRecordedFor(context, releaseName(chart), object);
    const [rival] = isOwner ? [] : conflictingCharts(context, chart, object);
    if (rival) return { kind: 'conflict', owner: releaseName(rival) };

    const live = await readLive(object);
    if (!live) return { kind: 'apply' };
    if (inRelease) return { kind: 'shared' };
    if (!isOwner) return judgeTakeover(context, object, live);
    return judgeOwnedDefinition(object, live, isUpgrade);
  }

  const verdicts = await mapConcurrent(chart.definitions, async (object) => ({ object, ...(await judge(object)) }));
  const conflicts = verdicts
    .filter((each) => each.kind === 'conflict')
    .map(({ owner, object }): Conflict => [owner, objectName(object)]);
  rejectConflicts(chart, conflicts);

  const left = verdicts.filter((each) => each.kind === 'left');
  const leftByReason = groupByKey(left.map(({ why, object }) => [why, objectName(object)]));
  for (const [why, objects] of leftByReason) context.warn(unchangedObjectsWarning(chart, objects, why));

  return verdicts.filter(({ kind }) => kind === 'apply').map(({ object }) => object);
}

function judgeOwnedDefinition(object: AddonObject, live: ApiObject, isUpgrade: boolean): Verdict {
  return isUpgrade ? { kind: 'apply' } : applyUnlessLossy(object, live);
}

/** For an existing object that the chart does not own yet. */
function judgeTakeover(context: AddonsContext, object: AddonObject, live: ApiObject): Verdict {
  const owner = [...context.inventory.records.keys()].find((release) => isRecordedFor(context, release, object));
  if (owner) {
    const owningChart = context.charts.find((each) => releaseName(each) === owner);
    if (!owningChart) return { kind: 'left', why: `it belongs to ${owner}, which the cluster file does not list` };
    if (copyIn(owningChart.definitions, object)) return { kind: 'shared' };
  }

  if (!isOurs(context, object, live)) return { kind: 'left', why: 'it was not installed by bootstrap' };
  return applyUnlessLossy(object, live);
}

const applyUnlessLossy = (object: AddonObject, live: ApiObject): Verdict =>
  losesFields(live, object.data) ? { kind: 'left', why: WOULD_LOSE_FIELDS } : { kind: 'apply' };

const isRecordedFor = ({ inventory }: AddonsContext, release: string, object: AddonObject): boolean =>
  inventory.records.get(release)?.crds?.includes(objectName(object)) === true;

export const unchangedObjectsWarning = (chart: LoadedChart, objects: readonly string[], why: string): string =>
  `${releaseName(chart)} does not change ${listed(objects, 2)}: ${why}`;

/** Whether an object without an owner comes from a previous file or chart of this cluster. */
function isOurs({ inventory, charts }: AddonsContext, object: AddonObject, live: ApiObject): boolean {
  const release = owningRelease(live);
  if (isInInventory(inventory, object)) return true;
  if (release) return charts.map(releaseName).includes(release);

  const managers = (live.metadata?.managedFields ?? []).filter(({ fieldsV1 }) => below(fieldsV1, 'f:spec'));
  return managers.length > 0 && managers.every(({ manager }) => manager === 'bootstrap');
}

/** Whether a copy of a CustomResourceDefinition lacks a version, or a field that the API would then prune. */
export function losesFields(live: JsonMap, copy: JsonMap): boolean {
  return listAt(live, 'spec', 'versions').some((version) => {
    const next = listAt(copy, 'spec', 'versions').find((each) => textAt(each, 'name') === textAt(version, 'name'));
    const schemaOf = (of: Json) => below(of, 'schema', 'openAPIV3Schema');
    return !next || lacksFields(schemaOf(version), schemaOf(next));
  });
}

const KEEPS_UNKNOWN = 'x-kubernetes-preserve-unknown-fields';

function lacksFields(before: Json | undefined, after: Json | undefined): boolean {
  if (!isMap(before) || below(after, KEEPS_UNKNOWN) === true) return false;
  if (!isMap(after) || before[KEEPS_UNKNOWN] === true) return true;

  const fields = Object.entries(isMap(before['properties']) ? before['properties'] : {});
  return (
    fields.some(([name, schema]) => lacksFields(schema, below(after, 'properties', name))) ||
    ['items', 'additionalProperties'].some((key) => lacksFields(before[key], after[key]))
  );
}
