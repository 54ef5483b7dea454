import type { AskingRule, Rule } from '../../changes/rejection.ts';
import { minorSteps } from '../../changes/releases.ts';
import { targetMinor } from '../../changes/versions.ts';
import { seenIn } from '../../clients/probe-error.ts';
import { deadWebhooks, removedApis, unreadableObjects } from '../../health/checks/upgrade-findings.ts';
import { listed } from '../../util/text.ts';
import type { ClusterChange } from './cluster-change.ts';

/** An alarm means that etcd rejects writes or has found corrupt data. It must be resolved before an upgrade. */
export const noEtcdAlarms: Rule<ClusterChange> = (change) => {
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
export const readableObjects: AskingRule<ClusterChange> = async (change) => {
  const nextMinor = targetMinor(change);
  if (nextMinor === undefined) return [];
  const api = await change.api();
  if (!api) return [];

  const stored = await unreadableObjects(api, nextMinor);
  return stored.map((resource) => ({
    field: 'spec.kubernetesVersion',
    what: `the cluster contains ${resource}, which 1.${nextMinor} cannot read`,
    way: `first \`kubectl delete ${resource} --all --all-namespaces\``,
  }));
};

/** What the running cluster reports about an upgrade: possible problems, and what could not be checked. */
export async function upgradeFindings(
  change: ClusterChange,
  apis: readonly Awaited<ReturnType<ClusterChange['api']>>[],
): Promise<{ readonly warnings: readonly string[]; readonly unknown: readonly string[] }> {
  const nextMinor = targetMinor(change);
  if (nextMinor === undefined) return { warnings: [], unknown: [] };

  const clients = apis.filter((api) => api !== undefined);
  const warnings: string[] = [];
  const unknown: string[] = [];

  // each kube-apiserver only counts the requests it has received itself. A string is the reason why a query has failed
  const answers = await Promise.all(clients.map((client) => removedApis(client, nextMinor)));
  const failure = answers.find((answer) => typeof answer === 'string');
  if (failure !== undefined) unknown.push(`whether clients use APIs that 1.${nextMinor} no longer has: ${failure}`);

  const [client] = clients;
  const webhooks = client ? await deadWebhooks(client).catch(seenIn) : [];
  if (typeof webhooks === 'string') {
    unknown.push(`whether all webhooks respond: ${webhooks}`);
  } else {
    for (const name of webhooks)
      warnings.push(`the webhook ${name} does not respond: without it, pods and nodes cannot be changed`);
  }

  const requested = [...new Set(answers.filter((answer) => typeof answer !== 'string').flat())];
  if (requested.length) {
    const why = `1.${nextMinor} no longer has it, and it was requested since an API server started`;
    unknown.push(`whether clients still need ${listed(requested)}: ${why}`);
  }

  return { warnings, unknown };
}
