import { isArchive } from '../../../config/sections/charts.ts';
import { at, toJson } from '../../../config/tree.ts';
import type { RenderedCluster } from '../../../directory/cluster-directory.ts';
import { clusterObjects } from '../../../render/cluster/cluster-objects.ts';
import { hasApi } from '../../../render/view/common.ts';
import { sha256 } from '../../../util/sha256.ts';
import { encodeSettings } from './first-settings.ts';

/** What a dry run adds to its result, so that a tool such as Terraform can plan its steps. */
export interface Review {
  /** The run without `--dry-run` is necessary before a machine boots: it would save keys or records, or create or extend a token. */
  readonly needsRun: boolean;
  /** For `--compare` of later runs. */
  readonly settings: string | undefined;
  /** Changes with everything that `apply --objects` applies. */
  readonly objectsDigest: string | undefined;
}

export function reviewOf(source: RenderedCluster, needsRun: boolean, isGroup: boolean): Review {
  if (isGroup || !hasApi(source.config.cluster)) return { needsRun, settings: undefined, objectsDigest: undefined };
  return { needsRun, settings: encodeSettings(source), objectsDigest: digestObjects(source) };
}

function digestObjects({ config, rendered }: RenderedCluster): string {
  const { cluster, context } = config;
  const { objects, nodes } = clusterObjects(cluster, rendered.identities, context);
  const addons = (config.addons() ?? []).map((addon) => [addon.name, addon.objects.map(({ data }) => data)]);
  const entries = at(cluster.spec, ['charts']);
  // a local archive is identified by its digest. The digest of a chart from a repository would change when `apply` downloads
  // it, so only its values count, in addition to its entry in spec.charts
  const charts = config.charts().map(({ chart, digest, values }) => (isArchive(chart) ? digest : values));
  return sha256(JSON.stringify([objects.map(({ data }) => data), nodes, addons, entries && toJson(entries), charts]));
}
