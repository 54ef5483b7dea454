import { rootCertificates } from 'node:tls';
import { openHttp } from '../../../clients/https-client.ts';
import { ProbeError } from '../../../clients/probe-error.ts';
import type { Issuer } from '../../../config/sections/access.ts';
import type { NodeClient } from '../../../health/connect/node-client.ts';
import { AUTHENTICATION_CONFIG } from '../../../render/layout.ts';
import { BootstrapError } from '../../../util/errors.ts';
import { parseJson, textAt } from '../../../util/json.ts';
import { oneLine } from '../../../util/text.ts';
import { withSlowHint } from '../../../util/timeouts.ts';
import type { TaskInput } from '../input.ts';
import type { PlanContribution } from '../task.ts';

/**
 * Checks that each control-plane node can reach the OIDC issuers. A running kube-apiserver ignores a changed authentication file while
 * one of its issuers does not respond, so that fails the check. A new node gets only a warning: its kube-apiserver starts anyway,
 * and the issuer may run in this cluster.
 */
export async function checkOidcIssuers(
  input: Pick<TaskInput, 'config' | 'connections' | 'changing' | 'surveyed' | 'force' | 'signal'>,
): Promise<PlanContribution> {
  const { config, connections, changing, surveyed, force, signal } = input;

  const changesRunningNode = (node: string): boolean => {
    if (!surveyed.get(node)?.facts.current) return false;
    const changes = changing.find((each) => each.node.name === node)?.plan.changes ?? [];
    return changes.some(({ path }) => path === AUTHENTICATION_CONFIG);
  };

  const checks = [...connections.nodeClients].flatMap(([node, client]) =>
    config.cluster.access.oidc.map(async (issuer) => {
      const why = await findOidcDiscoveryError(client, issuer, signal);
      return { node, issuer, why };
    }),
  );

  const blockers: string[] = [];
  const warnings: string[] = [];
  for (const { node, issuer, why } of await Promise.all(checks)) {
    if (!why) continue;
    const text = `${node}: the issuer ${issuer.url} cannot be used: ${why}`;
    if (changesRunningNode(node) && !force) blockers.push(text);
    else warnings.push(text);
  }
  return { blockers, yieldsToForce: true, warnings };
}

/**
 * https://openid.net/specs/openid-connect-discovery-1_0.html, section 4.
 * @returns undefined if it works
 */
async function findOidcDiscoveryError(node: Pick<NodeClient, 'reach'>, { url, ca }: Issuer, signal: AbortSignal) {
  const { host, hostname, port, pathname } = new URL(url);
  // a URL has IPv6 addresses in brackets
  const address = hostname.replace(/^\[|\]$/g, '');

  try {
    const reach = await node.reach({ address, port: Number(port || 443) });
    const http = openHttp({
      what: host,
      reach,
      tls: { server: { ca: ca ?? rootCertificates.join('\n'), identity: address } },
    });

    const path = `${pathname.replace(/\/$/, '')}/.well-known/openid-configuration`;
    const { status, text } = await http.request({
      method: 'GET',
      path,
      headers: { host },
      milliseconds: 5000,
      fresh: true,
      signal,
    });
    if (status !== 200) return `${path} returns HTTP ${status}`;

    const reportedIssuer = textAt(parseJson(text), 'issuer');
    if (reportedIssuer === url) return undefined;
    return `it calls itself ${JSON.stringify(oneLine(reportedIssuer))}, which must be exactly the same`;
  } catch (error) {
    if (!(error instanceof BootstrapError)) throw error;
    return withSlowHint(error.timedOut, error instanceof ProbeError ? error.seen : error.message);
  }
}
