import { isDeepStrictEqual } from 'node:util';
import type { PlanFacts } from '../../machines/node-facts.ts';
import type { NodeFiles } from '../../node-files/node-files.ts';
import { plainText, suggest } from '../../util/advice.ts';
import { BootstrapError } from '../../util/errors.ts';
import { below, parseJson } from '../../util/json.ts';
import { sha256 } from '../../util/sha256.ts';
import { listed } from '../../util/text.ts';
import { planData } from './plan-data.ts';
import type { Plan } from './types.ts';

/**
 * Writes and reads the plan file of `plan --out`, and finds out whether a saved plan is still valid when it is applied.
 */

/** Increase it here and in `plan.schema.json` when older versions can no longer read the plan file. */
const PLAN_FORMAT = 2;

interface PlanOrigin {
  /** SHA-256 (hex) of the cluster file, its includes and the options that override it. */
  readonly clusterDigest: string;
  /** ISO 8601. */
  readonly at: string;
  /** `user@host`. */
  readonly by: string;
}

/** The text of a plan file. It contains no secrets, but many details of the cluster: use mode 0600. */
export const planDocument = (plan: Plan, { clusterDigest, at, by }: PlanOrigin): string =>
  `${plainText(JSON.stringify({ kind: 'Plan', format: PLAN_FORMAT, at, by, clusterDigest, ...planData(plan) }, null, 1))}\n`;

/** The part of a plan file (`plan.schema.json`) that shows whether the cluster has changed since. */
export interface PlanDocument
  extends PlanOrigin,
    Pick<ReturnType<typeof planData>, 'cluster' | 'mode' | 'nodes' | 'objects'> {
  readonly packages: readonly { readonly node: string }[];
  readonly repairs: readonly { readonly node: string; readonly cause?: string }[];
}

type DocumentNode = PlanDocument['nodes'][number];

/**
 * Parses a plan file.
 * @param shown its name in messages
 * @throws BootstrapError `usage` if it does not have the format that `plan --out` writes
 */
export async function readPlanDocument(text: string, shown = 'the plan file'): Promise<PlanDocument> {
  const invalidPlan = (what: string) =>
    new BootstrapError('usage', `${shown}: ${what}`, {
      hint: `create a new one with ${suggest('bootstrap plan --out')}`,
    });

  const data = parseJson(text);
  if (data === undefined) throw invalidPlan('is not JSON');
  if (below(data, 'kind') !== 'Plan') throw invalidPlan('is not a plan of bootstrap');
  const format = below(data, 'format');
  if (format !== PLAN_FORMAT)
    throw invalidPlan(
      `format ${String(format)} is from another version of bootstrap; this version reads ${PLAN_FORMAT}`,
    );

  const { validatePlan } = await import('../../generated/validate-plan.ts');
  if (validatePlan(data)) return data as unknown as PlanDocument;
  const [error] = (validatePlan as unknown as { readonly errors: readonly { readonly instancePath: string }[] }).errors;
  throw invalidPlan(`is damaged at ${error?.instancePath || '/'}`);
}

/**
 * Lists what has changed since the plan file was written, one sentence each; empty if the plan is still valid. Ignores what
 * `apply` checks before each step anyway (health, leader, order) and the remaining validity of certificates.
 * @param plan a new plan
 * @param clusterDigest of the current cluster file, see `PlanOrigin`
 */
export function changesSincePlan(document: PlanDocument, plan: Plan, clusterDigest: string): readonly string[] {
  const current = JSON.parse(planDocument(plan, { clusterDigest, at: '', by: '' })) as PlanDocument;
  if (current.cluster !== document.cluster)
    return [`the plan is for cluster "${document.cluster}", not "${current.cluster}"`];

  const differences: string[] = [];
  if (current.mode !== document.mode) differences.push(`the update was ${document.mode}, and is now ${current.mode}`);
  differences.push(...compareNodes(document, current), ...compareObjects(document.objects, current.objects));

  const packages = differing(packagesIn(document), packagesIn(current));
  if (packages.length) differences.push(`package changes differ on ${listed(packages, 6)}`);

  const newRepairs = current.repairs.filter(
    (repair) => !document.repairs.some((each) => isDeepStrictEqual(each, repair)),
  );
  for (const node of new Set(newRepairs.map((repair) => repair.node)))
    differences.push(`${node}: needs a repair that is not in the plan`);

  // a plan lists the changed fields of objects without their values, so only the digest shows that the values may differ
  const hasOtherValues =
    !differences.length && current.objects?.length !== 0 && current.clusterDigest !== document.clusterDigest;
  return hasOtherValues ? ['the cluster file, an addon or a chart has changed'] : differences;
}

/** The repairs of a saved plan whose cause is gone. */
export const repairsNoLongerDue = ({ repairs }: PlanDocument, plan: Plan) =>
  repairs.filter((repair) => !planData(plan).repairs.some((each) => isDeepStrictEqual(each, repair)));

function compareNodes(saved: PlanDocument, current: PlanDocument): readonly string[] {
  const planned = new Map(saved.nodes.map((node) => [node.node, node]));
  const names = new Set(current.nodes.map(({ node }) => node));
  const lines = [...planned.keys()].filter((name) => !names.has(name)).map((name) => `${name}: is no longer updated`);

  // for the message: what has caused a change of the desired files
  const source = current.clusterDigest === saved.clusterDigest ? 'the PKI, or this program' : 'the cluster file';
  for (const node of current.nodes) {
    const before = planned.get(node.node);
    if (before) lines.push(...compareNode(before, node, source));
    else lines.push(`${node.node}: was not updated by the plan`);
  }
  return lines;
}

function compareNode(saved: DocumentNode, current: DocumentNode, source: string): readonly string[] {
  const changed = differing(filesIn(saved), filesIn(current));
  const paths = changed.length ? `: ${listed(changed, 6)}` : '';

  const lines: string[] = [];
  if (saved.observed !== current.observed)
    lines.push(`${current.node}: its files or its revision have changed${paths}`);
  if (saved.digest !== current.digest)
    lines.push(`${current.node}: the desired files have changed, with ${source}${paths}`);
  return lines;
}

function compareObjects(saved: PlanDocument['objects'], current: PlanDocument['objects']): readonly string[] {
  if (!saved && !current) return [];
  if (!saved || !current) return [current ? 'the API responds now' : 'the API does not respond now'];

  const names = differing(objectsIn(saved), objectsIn(current));
  return names.length ? [`API objects have changed: ${listed(names, 6)}`] : [];
}

type Entries = readonly (readonly [name: string, content: unknown])[];

const filesIn = ({ files, strays }: DocumentNode): Entries => [
  ...files.map(({ path, before, after }) => [path, [before, after]] as const),
  ...strays.map((path) => [path, 'unmanaged'] as const),
];
const objectsIn = (objects: NonNullable<PlanDocument['objects']>): Entries =>
  objects.map(({ object, kind, fields, added, removed }) => [object, [kind, fields, added, removed]]);
const packagesIn = ({ packages }: PlanDocument): Entries => packages.map((each) => [each.node, each]);

/** Names that only one of the plans has, or whose content differs. */
function differing(saved: Entries, current: Entries): readonly string[] {
  const before = new Map(saved);
  const after = new Map(current);
  const names = new Set([...before.keys(), ...after.keys()]);
  return [...names].sort().filter((name) => !isDeepStrictEqual(before.get(name), after.get(name)));
}

/**
 * SHA-256 (hex) of the state that a plan relies on: all desired and current files, the names in the manifests directory, the
 * current revision and unfinished changes. Leaves out what changes by itself or does not matter: clock, uptime, disk space,
 * locks, kubelet state, older revisions and etcd data.
 */
export function observedDigest(facts: PlanFacts, fileSet: NodeFiles): string {
  const relevant = new Set([...facts.index, ...fileSet.files].map((file) => file.path));
  const files = [...facts.files]
    .filter(([path]) => relevant.has(path))
    .map(([path, file]) => ['file', path, file.type, file.sha256, file.mode, file.owner]);
  const index = facts.index.map((entry) => ['index', entry.path, entry.sha256, entry.mode, entry.owner]);

  const { current, transaction } = facts;
  const lines = [
    ['current', current ?? null],
    ['transaction', ...(transaction ? [transaction.state, transaction.to, transaction.from, transaction.digest] : [])],
    ['manifests', ...[...facts.manifests].sort()],
    ...files,
    ...index,
  ];

  const texts = lines.map((line) => `${plainText(JSON.stringify(line))}\n`);
  return sha256(texts.sort().join(''));
}
