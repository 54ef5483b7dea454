import { NODE_NETWORK_STEPS, POD_NETWORK_STEPS } from '../../smoke-test/steps/network.ts';
import type { Step } from '../../smoke-test/steps/steps.ts';
import { WORKLOAD_STEPS } from '../../smoke-test/steps/workload.ts';
import type { CheckOutcome } from '../../smoke-test/verdict.ts';

/** Decides what to roll back, once `smoke-test/verdict.ts` has decided that a failed test needs a rollback. Everything here is pure. */

interface ChangedNode {
  readonly name: string;
  readonly isWorker: boolean;
  readonly group: string | undefined;
}

export interface RollbackFacts {
  /** The result of the last test. */
  readonly failures: readonly Pick<CheckOutcome, 'node' | 'step' | 'cause' | 'state'>[];
  /** The test steps that can only pass if all nodes have the same settings. */
  readonly postponed: readonly Step[];
  /** The nodes that have confirmed the change, and still have it. */
  readonly nodes: readonly ChangedNode[];
  /** A built-in workload, such as kube-proxy or CoreDNS, still has the change. */
  readonly hasWorkloads: boolean;
  /** What has happened since the last test. `blocked`: a rollback was unsafe, or has failed. */
  readonly sinceTest: 'nothing' | 'rolled-back' | 'blocked';
  /** Rolling back only some nodes or workloads has failed, so everything must be rolled back. */
  readonly mustWiden: boolean;
}

export type RollbackDecision =
  | { readonly kind: 'stop' | 'test' }
  | { readonly kind: 'roll-back'; readonly nodes: readonly string[]; readonly workloads: boolean };

const NETWORK_STEPS: readonly (Step | undefined)[] = [...POD_NETWORK_STEPS, ...NODE_NETWORK_STEPS];

const isOn = (node: ChangedNode, failure: RollbackFacts['failures'][number]): boolean =>
  failure.node?.toLowerCase() === node.name.toLowerCase();

/** Only one node of a group runs the test pod and is watched for pressure, so such a failure stands for the entire group. */
function listFailingNodes({ failures, nodes }: RollbackFacts): readonly ChangedNode[] {
  const ofGroup = failures.filter(
    ({ step, cause }) => cause === 'node-pressure' || WORKLOAD_STEPS.some((each) => each === step),
  );
  const canaries = nodes.filter((node) => ofGroup.some((failure) => isOn(node, failure)));

  const fails = (node: ChangedNode) => failures.some((failure) => isOn(node, failure));
  const hasFailingCanary = (node: ChangedNode) =>
    canaries.some(({ isWorker, group }) => isWorker === node.isWorker && group === node.group);
  return nodes.filter((node) => fails(node) || hasFailingCanary(node));
}

const rollBack = (nodes: readonly ChangedNode[], workloads: boolean): RollbackDecision => ({
  kind: 'roll-back',
  nodes: nodes.map(({ name }) => name),
  workloads,
});

const stop = (): RollbackDecision => ({ kind: 'stop' });
const testAgain = (): RollbackDecision => ({ kind: 'test' });
const onlyWorkloads = () => rollBack([], true);
const everything = ({ nodes, hasWorkloads }: RollbackFacts) => rollBack(nodes, hasWorkloads);

function failingNodes(facts: RollbackFacts): RollbackDecision {
  const nodes = listFailingNodes(facts);
  // if a control-plane node is rolled back, so are the workloads, because kube-proxy must not be newer than any API server
  return rollBack(nodes, facts.hasWorkloads && nodes.some(({ isWorker }) => !isWorker));
}

function hasTestPassed({ failures }: RollbackFacts): boolean {
  return !failures.length;
}

function isRollbackBlocked({ sinceTest }: RollbackFacts): boolean {
  return sinceTest === 'blocked';
}

function canTestLastRollback(facts: RollbackFacts): boolean {
  return facts.sinceTest === 'rolled-back' && (isAllUndone(facts) || !doesControlPlaneFail(facts));
}

function isAllUndone({ nodes, hasWorkloads }: RollbackFacts): boolean {
  return !nodes.length && !hasWorkloads;
}

/**
 * A failure without a node concerns the entire control plane. A partial rollback cannot be tested then: the test would pass as
 * soon as one rolled-back node leads or responds, although the others are still broken.
 */
function doesControlPlaneFail({ failures }: RollbackFacts): boolean {
  return failures.some(({ node }) => node === undefined);
}

function hasPartialRollbackFailed({ mustWiden }: RollbackFacts): boolean {
  return mustWiden;
}

/** Only the network fails, and a workload that provides it has changed. */
function doWorkloadsExplainAllFailures({ failures, hasWorkloads }: RollbackFacts): boolean {
  return hasWorkloads && failures.every(({ step }) => NETWORK_STEPS.includes(step));
}

function mustAllNodesAgree({ failures, postponed }: RollbackFacts): boolean {
  return failures.some(({ step }) => postponed.some((each) => each === step));
}

function doChangedNodesFail(facts: RollbackFacts): boolean {
  return listFailingNodes(facts).length > 0;
}

function haveWorkloadsChanged({ hasWorkloads }: RollbackFacts): boolean {
  return hasWorkloads;
}

interface Rule {
  readonly when: (facts: RollbackFacts) => boolean;
  readonly decide: (facts: RollbackFacts) => RollbackDecision;
}

/** The first rule that applies decides. Without one, everything is rolled back. */
const ROLLBACK_RULES: readonly Rule[] = [
  { when: hasTestPassed, decide: stop },
  { when: isRollbackBlocked, decide: stop },
  { when: canTestLastRollback, decide: testAgain },
  { when: isAllUndone, decide: stop },
  { when: hasPartialRollbackFailed, decide: everything },
  { when: doesControlPlaneFail, decide: everything },
  { when: doWorkloadsExplainAllFailures, decide: onlyWorkloads },
  { when: mustAllNodesAgree, decide: everything },
  { when: doChangedNodesFail, decide: failingNodes },
  { when: haveWorkloadsChanged, decide: onlyWorkloads },
];

/** The next step. The caller takes it and asks again, until that is `stop`. */
export function decideRollback(given: RollbackFacts): RollbackDecision {
  // a check that could not be read or run does not show that more must be rolled back
  const facts = { ...given, failures: given.failures.filter(({ state }) => state === 'failed') };
  const rule = ROLLBACK_RULES.find(({ when }) => when(facts));
  return rule ? rule.decide(facts) : everything(facts);
}
