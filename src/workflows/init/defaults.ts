import { existsSync } from 'node:fs';
import { resolve } from 'node:path';
import { applySet, parsePath, parseSet } from '../../config/merge/set-option.ts';
import { at, fromJson, isNull, type Tree } from '../../config/tree.ts';
import type { CheckedCluster, Workspace } from '../../operation/load-cluster.ts';
import { AUTHORITY_PATHS } from '../../pki/inventory.ts';
import { BootstrapError } from '../../util/errors.ts';
import { type Draft, loadDraft } from './draft.ts';
import { type CommentedLine, draftFromOptions } from './from-options.ts';
import { inheritedSpec } from './inherited.ts';
import type { ClusterDescription } from './source.ts';

/** What makes a new cluster safe. They are lines of its file, and not defaults of the fields, so that an existing file keeps its meaning. */
const LINES: readonly CommentedLine[] = [
  { path: 'networking.networkPolicy', value: true, comment: 'enforce NetworkPolicies, which flannel alone ignores' },
  {
    path: 'networking.blockMetadata',
    value: true,
    comment: "with user-data, block the pods of workers from the cloud's metadata service",
  },
  {
    path: 'networking.firewallSources',
    value: 'interface',
    comment: "open etcd, the kubelet and VXLAN only to each node's network, or to a list such as [10.0.0.0/16]",
  },
  {
    path: 'encryption.provider',
    value: 'secretbox',
    comment: 'encrypt Secrets in etcd and its snapshots, with a key in pki/',
  },
  {
    path: 'pki.extendOnNodes',
    value: true,
    comment: 'control-plane nodes extend their certificates, and get the keys of all CAs for that',
  },
  {
    path: 'etcd.backup.schedule',
    value: '*-*-* 00/12:00',
    comment: 'each member takes a snapshot twice a day, and keeps the last five',
  },
];

interface LoadedDraft {
  readonly draft: Draft;
  readonly loaded: CheckedCluster;
}

/**
 * The cluster file of a new cluster, with each of the lines above that no profile or option has decided, and that works.
 * @param pkiDir where CAs may be prepared
 * @throws BootstrapError with the errors that the file has without these lines
 */
export async function draftWithDefaults(
  space: Workspace,
  description: ClusterDescription,
  pkiDir: string,
): Promise<LoadedDraft> {
  const load = async (lines: readonly CommentedLine[]): Promise<LoadedDraft> => {
    const draft = draftFromOptions(space, description, undefined, lines);
    return { draft, loaded: await loadDraft(space, draft) };
  };
  const tryLoad = (lines: readonly CommentedLine[]) =>
    load(lines).catch((error: unknown) => {
      if (error instanceof BootstrapError && error.code === 'cluster-file') return undefined;
      throw error;
    });

  const candidates = undecidedLines(space, description).filter(
    ({ path }) => path !== 'pki.extendOnNodes' || !hasExternalCa(pkiDir),
  );
  const complete = await tryLoad(candidates);
  if (complete && !complete.loaded.warnings.length) return complete;

  // the checks of the cluster file know which lines conflict with the other settings
  let best = await load([]);
  const works = (tried: LoadedDraft | undefined): tried is LoadedDraft =>
    tried !== undefined && tried.loaded.warnings.length <= best.loaded.warnings.length;
  if (works(complete)) return complete;

  const lines: CommentedLine[] = [];
  for (const line of candidates) {
    const tried = await tryLoad([...lines, line]);
    if (!works(tried)) continue;
    best = tried;
    lines.push(line);
  }
  return best;
}

function undecidedLines(space: Workspace, description: ClusterDescription): readonly CommentedLine[] {
  const { machines = [], set = [] } = description;
  // control-plane nodes have no role
  if (!machines.some(({ role }) => role === undefined)) return [];

  // these refer to lists of other sources
  const withoutIndex = set.filter((each) => !parseSet(each).segments.some((segment) => typeof segment === 'number'));
  const options = withoutIndex.reduce(applySet, fromJson({ spec: {} }, '', { kind: 'option', text: 'bootstrap init' }));
  const sources = [inheritedSpec(space, description), at(options, ['spec'])];
  return LINES.filter(({ path }) => !sources.some((spec) => decides(spec, parsePath(path))));
}

/** Whether the field is set, or it or a field above it is turned off with `null`. */
function decides(spec: Tree | undefined, path: ReturnType<typeof parsePath>): boolean {
  const fields = path.map((_, i) => at(spec, path.slice(0, i + 1)));
  return fields.at(-1) !== undefined || fields.some((field) => field !== undefined && isNull(field));
}

function hasExternalCa(pkiDir: string): boolean {
  const has = (file: string) => existsSync(resolve(pkiDir, file));
  return Object.values(AUTHORITY_PATHS).some((path) => has(`${path}.crt`) && !has(`${path}.key`));
}
