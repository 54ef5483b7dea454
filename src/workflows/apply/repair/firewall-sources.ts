import type { ApiClient } from '../../../clients/api-client.ts';
import { ignoreProbeError } from '../../../clients/probe-error.ts';
import type { ManagedNode } from '../../../health/connect/managed-node.ts';
import { listNodes } from '../../../health/state/node-objects.ts';
import type { FirewallReport } from '../../../machines/firewall-sources.ts';
import { SOURCES_FIELD } from '../../../render/machine/firewall.ts';
import { observeFirewalls } from '../../../rollout/evidence/firewalls.ts';
import { type FirewallChanges, firewallChanges, isChange, type SourceRule } from '../../../rollout/firewall-changes.ts';
import { describeChange, type FirewallStep, updateFirewall } from '../../../rollout/update-firewall.ts';
import { registeredSources } from '../../../rules/firewalls.ts';
import { messageWithCode, RuleError } from '../../../rules/reject-changes.ts';
import { findRejections } from '../../../rules/rules.ts';
import { anyApi } from '../../../session/connections.ts';
import { MACHINES_AT_ONCE, mapConcurrent } from '../../../util/concurrency.ts';
import { count, listed, textsByName } from '../../../util/text.ts';
import type { TaskInput } from '../input.ts';
import type { PlannedTask, Task } from '../task.ts';

/**
 * The tasks for `spec.networking.firewallSources`, which limits who may connect to ports such as etcd's. New sources
 * are admitted before the nodes change ("opening"), and all others are blocked only afterwards ("closing").
 */

interface ComparedFirewall extends FirewallChanges {
  readonly machine: ManagedNode;
  readonly report: FirewallReport;
  /** The addresses of the Nodes that these changes admit; undefined if they are unknown. */
  readonly registered: readonly string[] | undefined;
}

/** Compares the firewalls of the machines with the cluster file. */
export async function compareFirewalls(input: TaskInput): Promise<readonly ComparedFirewall[]> {
  const { cluster } = input.config;
  const readReport = async (machine: ManagedNode) =>
    machine.firewallSources ? [{ machine, report: await machine.firewallSources.inspect() }] : [];
  const reports = (await mapConcurrent(input.machines, readReport, MACHINES_AT_ONCE)).flat();

  const needsNodes =
    cluster.networking.firewallSources === 'interface' && reports.some(({ report }) => report.firewall);
  const registered = needsNodes ? await addressesIn(await input.read.anyApi()) : undefined;
  return reports.map((each) => ({
    ...each,
    registered,
    ...firewallChanges(cluster, each.machine.node, each.report, registered),
  }));
}

const addressesIn = async (api: ApiClient | undefined) =>
  (api && (await listNodes(api).catch(ignoreProbeError)))?.flatMap(registeredSources);

/** Rejects new nodes that other firewalls would block, and rules that would block running nodes. */
export const rejectBlockedNodes: Task = async (input) => {
  const firewalls = await input.read.firewallSources();
  const closes = firewalls.some(({ closing }) => isChange(closing));
  const api = input.newMachines.size || closes ? await input.read.anyApi() : input.api;
  const updated = new Set(
    firewalls.filter(({ isManaged, opening }) => isManaged || isChange(opening)).map(({ machine }) => machine.name),
  );

  const observed = api && observeFirewalls(api, input.config.cluster, { updated, closes });
  const found = observed?.then((each) => findRejections('apply', { firewalls: each }));
  // an API that fails must not prevent its repair
  const rejections = (await found?.catch(ignoreProbeError)) ?? [];
  // the code is `cluster-file`, because after `refused`, `nodes add` would keep the blocked address in the cluster file
  if (rejections.length)
    throw new RuleError(
      rejections,
      'cluster-file',
      `${SOURCES_FIELD}: ${rejections.map(messageWithCode).join('\n  ')}`,
      {
        hint: [...new Set(rejections.map(({ hint }) => hint))].join('\n  '),
      },
    );

  const warnings = firewalls.flatMap(({ machine, exposing }) =>
    exposing.map(
      (rule) => `${machine.name}: your rule \`${rule}\` admits all sources, despite ${SOURCES_FIELD}: delete it`,
    ),
  );
  return { warnings };
};

/** Admits new sources on all nodes, before any node needs them. */
export const admitSources: Task = async (input) => {
  const firewalls = (await input.read.firewallSources()).filter(({ opening }) => isChange(opening));
  if (!firewalls.length) return undefined;

  const open = (firewall: ComparedFirewall) =>
    updateFirewall(input.config.cluster, firewall.machine, 'opening', firewall.registered);
  return { ...describe('opening', firewalls), run: () => mapConcurrent(firewalls, open, MACHINES_AT_ONCE) };
};

/** Closes the ports to all other sources. By now, removed nodes have left etcd, and moved ones have their new addresses. */
export const closeFirewalls: Task = async (input) => {
  const { cluster } = input.config;
  const all = await input.read.firewallSources();
  const closing = all.filter((each) => isChange(each.closing));
  // These firewalls have rules that are needed only for currently registered Nodes. This run may remove such a Node, so they are
  // compared again when the task runs.
  const mayClose = all.filter(({ machine, report }) =>
    isChange(firewallChanges(cluster, machine.node, report, []).closing),
  );
  const firewalls = [...new Set([...closing, ...mayClose])];
  if (!firewalls.length) return undefined;

  const run = async () => {
    const needsNodes = cluster.networking.firewallSources === 'interface';
    const registered = needsNodes ? await addressesIn(await anyApi(input.connections)) : undefined;
    const close = (firewall: ComparedFirewall) =>
      updateFirewall(cluster, firewall.machine, 'closing', registered ?? firewall.registered);
    await mapConcurrent(firewalls, close, MACHINES_AT_ONCE);
  };
  return { ...(closing.length > 0 && describe('closing', closing)), run };
};

function describe(step: FirewallStep, firewalls: readonly ComparedFirewall[]): PlannedTask {
  const names = firewalls.map(({ machine }) => machine.name);
  const textsOf = (rules: readonly SourceRule[]) => rules.map(({ text }) => text);
  const changes = firewalls.map((each) => ({
    node: each.machine.name,
    add: textsOf(each[step].add),
    remove: textsOf(each[step].remove),
  }));

  return {
    step: `${step} the firewalls`,
    part: {
      label: 'firewall',
      rows: textsByName(firewalls.map((each) => [describeChange(each[step]), each.machine.name])),
      summary: [`${step === 'opening' ? 'new' : 'fewer'} sources in ${count(names.length, 'firewall')}`],
      done:
        step === 'opening' ? `new sources admitted on ${listed(names)}` : `other sources blocked on ${listed(names)}`,
      data: step === 'opening' ? { openedFirewalls: changes } : { closedFirewalls: changes },
    },
  };
}
