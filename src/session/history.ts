/** The history of a cluster: an entry in the API for each command that has changed it. */

import { type ApiClient, bodyOf, isSuccess, messageOf } from '../clients/api-client.ts';
import type { Workspace } from '../directory/workspace.ts';
import { firstAnswer, type NodeClient } from '../health/connect/node-client.ts';
import { CONFIG_MAP_PATH, KEYS } from '../health/state/bootstrap-config-map.ts';
import type { ConfigMap } from '../kubernetes/api/objects.ts';
import { plainText } from '../util/advice.ts';
import { markChanged } from '../util/changed.ts';
import { errorText } from '../util/errors.ts';
import { isMap, type JsonMap, mapOf, parseJson, textAt } from '../util/json.ts';
import { hideSecrets } from '../util/known-secrets.ts';
import { thisUser } from '../util/lock.ts';
import { log, loggedCommand } from '../util/log.ts';
import { runProgram } from '../util/run-program.ts';
import { oneLine } from '../util/text.ts';

/** What a change has done so far. */
interface Changes {
  /** Node name → its new revision. */
  readonly revisions?: Readonly<Record<string, number>>;
  /** Pods and kubelets. */
  readonly restarted?: readonly string[];
  /** Number of created or changed API objects. */
  readonly objects?: number;
  /** Node name → whether the command has cordoned or uncordoned it. */
  readonly cordoned?: Readonly<Record<string, boolean>>;
}

/** A change of the cluster, as stored in the API and printed with `-o json`. */
export interface HistoryEntry extends Changes {
  /** ISO 8601. */
  readonly begun: string;
  /** Undefined if the command was killed, or is still running. */
  readonly ended?: string;
  /** `ann@desk`. */
  readonly by: string;
  /** `nodes remove w1`; undefined if only the revisions of the nodes show the change. */
  readonly command?: string;
  /** The git commit of the cluster directory. */
  readonly commit?: string;
  /** The directory had changes that are not in this commit. */
  readonly modified?: boolean;
  readonly error?: string;
}

/** Number of changes that are kept. */
const MAX_ENTRIES = 50;

export interface RecordOptions {
  readonly workspace: Pick<Workspace, 'dir'>;
  /** Clients of the API; the first one that works is used. */
  readonly apis: readonly Pick<NodeClient, 'api'>[];
  /** Instead of the command line, if its arguments contain a secret. */
  readonly command?: string;
  /** etcd has no quorum now, so only the end of the change is recorded: a request to each API server would time out. */
  readonly lacksQuorum?: boolean;
  /** Called at the end, also after a failure. */
  readonly changes?: () => Changes;
  /** Lets the checks after the change add their error to its entry. */
  readonly lastEntry?: LastEntry;
}

/** The history entry of a change that has ended, while the command still checks its result. */
export interface LastEntry {
  /** Only for `recordInHistory`. */
  set(recordError: ((error: unknown) => Promise<void>) | undefined): void;
  /** Adds the error to the entry, if there is one. The cluster must still be connected. */
  markFailed(error: unknown): Promise<void>;
}

export function trackLastEntry(): LastEntry {
  let recordError: Parameters<LastEntry['set']>[0];
  return {
    set: (record) => {
      recordError = record;
    },
    markFailed: async (error) => recordError?.(error),
  };
}

/**
 * Records in the API who changes the cluster, from which git commit, and with which result. Without an API that responds, the change
 * is carried out anyway: then only the revisions of the nodes show it.
 */
export async function recordInHistory<T>(
  { workspace, apis, command = loggedCommand(), changes = () => ({}), lastEntry, lacksQuorum }: RecordOptions,
  work: () => Promise<T>,
): Promise<T> {
  const save = async (entry: HistoryEntry) => {
    try {
      await firstAnswer(apis, (api) => saveIn(api, entry));
    } catch (error) {
      log('info', `the change is not in the history: ${errorText(error)}`);
    }
  };

  const startEntry = {
    begun: new Date().toISOString(),
    by: thisUser(),
    command,
    ...(await commitIn(workspace)),
  };

  const recordEnd = (error?: unknown) => {
    const failure = error === undefined ? {} : { error: oneLine(hideSecrets(plainText(errorText(error))), 300) };
    return save({ ...startEntry, ended: new Date().toISOString(), ...changes(), ...failure });
  };

  // errors from here on do not belong in the entry of an earlier change by this command
  lastEntry?.set(undefined);
  if (!lacksQuorum) await save(startEntry);
  markChanged();

  const result = await work().catch(async (error: unknown) => {
    await recordEnd(error);
    throw error;
  });

  await recordEnd();
  lastEntry?.set(recordEnd);
  return result;
}

/**
 * Each change has its own key in the ConfigMap, so that commands that run at the same time do not overwrite each other's
 * entries.
 */
async function saveIn(api: Pick<ApiClient, 'request'>, entry: HistoryEntry): Promise<void> {
  const patch = async (data: JsonMap) => {
    const request = {
      contentType: 'application/merge-patch+json',
      query: { fieldManager: 'bootstrap-history' },
      seconds: 5,
    };
    const answer = await api.request('PATCH', CONFIG_MAP_PATH, { ...request, body: { data } });
    if (!isSuccess(answer)) throw new Error(messageOf(answer));
    return bodyOf<ConfigMap>(answer);
  };

  const object = await patch({ [KEYS.historyPrefix + entry.begun.replaceAll(':', '.')]: JSON.stringify(entry) });

  const names = Object.keys(object?.data ?? {}).filter((name) => name.startsWith(KEYS.historyPrefix));
  const old = names.sort().slice(0, -MAX_ENTRIES);
  // in a merge patch, null deletes a field
  if (old.length) await patch(mapOf(old.map((name) => [name, null])));
}

/** The current commit, if the cluster directory is in a git repository. */
async function commitIn({ dir }: Pick<Workspace, 'dir'>): Promise<Pick<HistoryEntry, 'commit' | 'modified'>> {
  const gitStatus = ['git', '--no-optional-locks', '-C', dir, 'status', '--porcelain=v2', '--branch', '--', '.'];
  const lines = (await runProgram(gitStatus)).stdout.toString().split('\n').filter(Boolean);
  const commit = /^# branch\.oid ([0-9a-f]{40,64})$/.exec(lines[0] ?? '')?.[1];
  return commit === undefined ? {} : { commit, modified: lines.some((line) => !line.startsWith('# ')) };
}

/**
 * The recorded changes of a cluster, oldest first.
 * @param object the ConfigMap `kube-system/bootstrap`
 */
export function historyIn(object: ConfigMap | undefined): readonly HistoryEntry[] {
  const fields = Object.entries(object?.data ?? {}).filter(([name]) => name.startsWith(KEYS.historyPrefix));
  fields.sort(([a], [b]) => (a < b ? -1 : 1));

  const entries = fields.map(([, text]) => parseJson(text));
  const valid = entries.filter((entry) => isMap(entry) && textAt(entry, 'begun') && textAt(entry, 'by'));
  return valid as unknown as readonly HistoryEntry[];
}
