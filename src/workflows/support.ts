/**
 * Collects the logs and settings for a support bundle, which users attach to a problem report, and hides the secrets in
 * them.
 */

import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Cluster } from '../config/cluster.ts';
import { isHidden, secretsInText } from '../config/secrecy/secrecy.ts';
import { settingsIn } from '../config/secrecy/settings-in-text.ts';
import { withHiddenSecrets } from '../config/secrets.ts';
import { toJson } from '../config/tree.ts';
import type { ClusterDirectory } from '../directory/cluster-directory.ts';
import { factsRequest, type ManagedNode } from '../health/connect/managed-node.ts';
import type { Run } from '../session/run.ts';
import { openSession } from '../session/session.ts';
import { MACHINES_AT_ONCE, mapConcurrent } from '../util/concurrency.ts';
import { errorText } from '../util/errors.ts';
import { isList, isMap, type Json, mapOf } from '../util/json.ts';
import { hideSecrets } from '../util/known-secrets.ts';
import { Secret } from '../util/secret.ts';
import { SecretSearch } from '../util/secret-search.ts';

const MAX_LOG_LINES = 2000;
const MAX_LOCAL_LOGS = 20;
const HIDDEN = '[hidden]';

export type SupportFile = readonly [path: string, text: string];

/** The text that `read` returns, or its error: a report is most needed when something does not work. */
export const orError = async (path: string, read: () => Promise<string>): Promise<SupportFile> =>
  read().then(
    (text) => [path, text],
    (error: unknown) => [`${path}.error`, errorText(error)],
  );

/** The logs of the last commands. */
export function localLogs(dir: string): readonly SupportFile[] {
  const folder = join(dir, 'logs');
  const entries = existsSync(folder) ? readdirSync(folder, { withFileTypes: true }) : [];
  const names = entries.filter((each) => each.isFile() && each.name.endsWith('.log')).map(({ name }) => name);
  return names
    .sort()
    .slice(-MAX_LOCAL_LOGS)
    .map((name) => [`logs/${name}`, readFileSync(join(folder, name), 'utf8')]);
}

/** The revisions, the journal and the logs of the static pods of each chosen node, read without the API. */
export async function nodeReports(run: Run, directory: ClusterDirectory, machines: ReadonlySet<string>) {
  await using session = await openSession(run, { ...directory, machines });
  const { connections } = session;
  const { controlPlane, workers, unreachable } = connections;
  const errors = [...unreachable].map(
    ([name, { message }]): SupportFile => [`nodes/${name}/unreachable.error`, message],
  );
  const reports = await run.step('reading logs', () =>
    mapConcurrent([...controlPlane, ...workers], nodeReport, MACHINES_AT_ONCE),
  );
  return [...errors, ...reports.flat()];
}

/** Only the logs of these pods are collected. The user's own pods may log private data. */
const BUILTIN_PODS = /^(?:etcd|kube-(?:apiserver|controller-manager|scheduler|vip)|haproxy|keepalived)$/;

function nodeReport(node: ManagedNode): Promise<readonly SupportFile[]> {
  const { name, agent, fileSet } = node;
  const logs = ['kubelet', 'journal'];
  for (const { effect } of fileSet.files) {
    if (effect.kind === 'manifest' && BUILTIN_PODS.test(effect.pod)) logs.push(effect.pod);
  }

  return Promise.all([
    orError(`nodes/${name}/state.json`, () => readState(node)),
    ...logs.map((log) => orError(`nodes/${name}/${log}.log`, () => agent.logs(log, MAX_LOG_LINES))),
  ]);
}

async function readState(node: ManagedNode): Promise<string> {
  const facts = await node.agent.facts(factsRequest(node));
  const { current, revisions, transaction, reverted, restore, backup, upload, kubelet, disk } = facts;
  return JSON.stringify({ current, revisions, transaction, reverted, restore, backup, upload, kubelet, disk }, null, 2);
}

/** Fields that take any text. A bundle leaves the team, so it hides them whether or not they look secret. */
const FREE_TEXT = /^(?:content|values|manifest|patch|command|value)$/;

/**
 * The merged cluster file without the values that can be secret.
 * @returns also these values
 */
export function specWithoutSecrets(cluster: Cluster): { readonly spec: Json; readonly secrets: readonly string[] } {
  const secrets: string[] = [];
  const hide = (value: Json, isOpaque: boolean): Json => {
    if (isList(value)) return value.map((item) => hide(item, isOpaque));
    if (isMap(value))
      return mapOf(Object.entries(value).map(([key, item]) => [key, hide(item, isOpaque || FREE_TEXT.test(key))]));
    if (!isOpaque || typeof value === 'boolean') return value;
    secrets.push(String(value));
    return HIDDEN;
  };
  // this first pass only fills `secrets` with the real values, which `withHiddenSecrets` has already replaced in the second
  hide(toJson(cluster.spec), false);
  return { spec: hide(toJson(withHiddenSecrets(cluster.spec, cluster)), false), secrets };
}

/** All keys, tokens and logins in a structure. */
export function secretsIn(value: unknown): readonly string[] {
  // a login has the form `user:password`, and the password may also appear alone
  if (value instanceof Secret) return [value.reveal(), value.reveal().replace(/^[^\s:]+:/, '')];
  if (value instanceof Map) return [...value.values()].flatMap(secretsIn);
  return typeof value === 'object' && value !== null ? Object.values(value).flatMap(secretsIn) : [];
}

const SECRET_PATTERNS = [
  /-----BEGIN [A-Z ]*PRIVATE KEY-----[^-]*(?:-----END [A-Z ]*-----)?/g,
  // PEM in base64, a bootstrap token, an age identity
  /\bLS0tLS1CRUdJTi[\w+/=]+|\b[a-z0-9]{6}\.[a-z0-9]{16}\b|AGE-SECRET-KEY-1\w+/g,
  // earlier releases logged an error that quotes a login which was mistakenly written in the field `credentials`
  /(?<=\.credentials: ").*(?=" is not)/g,
];

/** Shorter values are not hidden: they are often ordinary words, and hiding those would make logs unreadable. */
const MIN_SECRET_LENGTH = 8;

/** @returns a function that hides these secrets, also single lines and base64 of them, and everything that looks like one */
export function redactor(secrets: readonly string[]): (text: string) => string {
  const parts = secrets.flatMap((secret) => [
    secret,
    ...secret.split(/\s*\n\s*/),
    Buffer.from(secret).toString('base64'),
  ]);
  const known = [...new Set(parts)]
    .filter(({ length }) => length >= MIN_SECRET_LENGTH)
    .sort((a, b) => b.length - a.length);
  return (text) => {
    const hidden = [...SECRET_PATTERNS, ...known].reduce<string>(
      (left, each) => left.replaceAll(each, HIDDEN),
      hideSecrets(text),
    );
    // then search the text itself for values that look secret, and hide those too
    const possible = [...settingsIn(hidden)].filter(
      (each) => each.kind === 'setting' && isHidden(each) && each.value.length >= 6,
    );
    const found = [...secretsInText(hidden), ...possible.map(({ value }) => value)];
    return new SecretSearch(found).replace(hidden, 'asValues', () => HIDDEN);
  };
}
