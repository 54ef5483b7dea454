import { seenIn } from '../../clients/probe-error.ts';
import { deadWebhooks, removedApis } from '../../health/checks/upgrade-findings.ts';
import { targetMinor } from '../../rules/versions.ts';
import { listed } from '../../util/text.ts';
import type { ClusterChange } from './cluster-change.ts';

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
  const responses = await Promise.all(clients.map((client) => removedApis(client, nextMinor)));
  const failure = responses.find((response) => typeof response === 'string');
  if (failure !== undefined) unknown.push(`whether clients use APIs that 1.${nextMinor} no longer has: ${failure}`);

  const [client] = clients;
  const webhooks = client ? await deadWebhooks(client).catch(seenIn) : [];
  if (typeof webhooks === 'string') {
    unknown.push(`whether all webhooks respond: ${webhooks}`);
  } else {
    for (const name of webhooks)
      warnings.push(`the webhook ${name} does not respond: without it, pods and nodes cannot be changed`);
  }

  const requested = [...new Set(responses.filter((response) => typeof response !== 'string').flat())];
  if (requested.length) {
    const why = `1.${nextMinor} no longer has it, and it was requested since an API server started`;
    unknown.push(`whether clients still need ${listed(requested)}: ${why}`);
  }

  return { warnings, unknown };
}
