import { seenIn } from '../../clients/probe-error.ts';
import { deadWebhooks, removedApis, unreadableObjects } from '../../health/checks/upgrade-findings.ts';
import { listed } from '../../util/text.ts';
import type { AskingRule, ClusterChange, Rule } from './rejection.ts';
import { minorSteps } from './releases.ts';
import { targetMinor } from './versions.ts';

/** An alarm means that etcd rejects writes or has found corrupt data. It must be resolved before an upgrade. */
export const noEtcdAlarms: Rule = (change) => {
  if (targetMinor(change) === undefined && !minorSteps(change, 'etcd').length) return [];

  return change.etcd.members
    .filter((member) => member.alarms.length)
    .map(({ name, alarms: raised }) => ({
      field: 'spec.kubernetesVersion',
      what: `the etcd member ${name} has raised the alarm ${listed(raised)}`,
      way: '`bootstrap status` shows how to resolve it; then run this command again',
    }));
};

/** Stored objects that the next minor version cannot read. */
export const readableObjects: AskingRule = async (change) => {
  const next = targetMinor(change);
  const api = next === undefined ? undefined : await change.api();
  if (!api || next === undefined) return [];

  const stored = await unreadableObjects(api, next);
  return stored.map((resource) => ({
    field: 'spec.kubernetesVersion',
    what: `the cluster contains ${resource}, which 1.${next} cannot read`,
    way: `first \`kubectl delete ${resource} --all --all-namespaces\``,
  }));
};

/** What the running cluster reports about an upgrade: possible problems, and what could not be checked. */
export async function upgradeFindings(
  change: ClusterChange,
  apis: readonly Awaited<ReturnType<ClusterChange['api']>>[],
): Promise<{ readonly warnings: readonly string[]; readonly unknown: readonly string[] }> {
  const next = targetMinor(change);
  if (next === undefined) return { warnings: [], unknown: [] };

  const clients = apis.flatMap((api) => api ?? []);
  // each kube-apiserver only counts the requests it has received itself
  const found = await Promise.all(clients.map((client) => removedApis(client, next)));
  const silent = found.find((answer) => typeof answer === 'string');
  const asked = [...new Set(found.flatMap((answer) => (typeof answer === 'string' ? [] : answer)))];
  const [client] = clients;
  const dead = client ? await deadWebhooks(client).catch(seenIn) : [];
  const names = typeof dead === 'string' ? [] : dead;
  const used = `${listed(asked)}: 1.${next} no longer has it, and it was requested since an API server started`;
  return {
    warnings: names.map((name) => `the webhook ${name} does not respond: without it, pods and nodes cannot be changed`),
    unknown: [
      ...(silent === undefined ? [] : [`whether clients use APIs that 1.${next} no longer has: ${silent}`]),
      ...(typeof dead === 'string' ? [`whether all webhooks respond: ${dead}`] : []),
      ...(asked.length ? [`whether clients still need ${used}`] : []),
    ],
  };
}
