/** The state that the files of this folder share during one change: its inputs, the baseline from before the change, and the progress. */

import type { NodeBaseline, TestRecord } from '../../health/checks/smoke-test-record.ts';
import type { ManagedNode } from '../../health/connect/managed-node.ts';
import type { Run } from '../../session/run.ts';
import type { VerdictOptions } from './await-verdict.ts';
import type { PodsBeforeRestart } from './running-pods.ts';
import type { ClusterUnderTest } from './smoke-test.ts';
import type { TestPodImage } from './steps/objects.ts';
import type { Step } from './steps/steps.ts';
import type { ExistingToken } from './tokens.ts';

/** The state of the tests of one change. It never leaves this folder: commands get `ChangeTests`. */
export interface TestSession {
  readonly inputs: TestInputs;
  readonly baseline: Baseline;
  readonly progress: TestProgress;
}

/** What is tested, and how. Nothing here changes during a run. */
export interface TestInputs extends ClusterUnderTest {
  readonly run: Run;
  readonly image: TestPodImage;
  /** How long a check must keep failing before that counts. */
  readonly seconds: number;
  /** Judges a test before the change. */
  readonly baselineJudge: VerdictOptions;
  /** The nodes that may become a canary, in groups that get the same change. */
  readonly candidates: readonly (readonly string[])[];
  /** The nodes that get at least the checks that need no pod. */
  readonly changing: readonly string[];
  /** The steps that are only judged at the end. */
  readonly postponed: readonly Step[];
}

/** The cluster before the change, with which all later tests are compared. */
export interface Baseline {
  /** What worked, and what earlier runs have left failing. Its `nodes` are the canaries. It only changes if a node replaces a canary. */
  record: TestRecord;
  /** What earlier runs have recorded about nodes that are not connected. */
  readonly elsewhere: TestRecord;
  /** By node: why the test pod did not start. */
  readonly startErrors: ReadonlyMap<string, string>;
  /** By node: what its first test has observed. That test fills it in. */
  readonly nodeBaselines: Map<string, NodeBaseline>;
  readonly existingToken: ExistingToken;
}

/** How far this run has come. It starts empty, also if the run resumes an earlier one. */
export interface TestProgress {
  /** What this run has changed so far. Only failures within it are blamed on the change. */
  readonly changed: {
    readonly nodes: Set<string>;
    /** The nodes with new eviction thresholds. */
    readonly thresholds: Set<string>;
    hasControlPlane: boolean;
    hasApiServer: boolean;
    /** kube-proxy, flannel or CoreDNS. */
    hasNetwork: boolean;
  };
  /** The nodes with a new kube-proxy or flannel. Connections to them must work, unless they failed before. */
  readonly requiredPeers: Set<string>;
  /** The nodes that have just passed, each with the `performance.now()` until which it is checked again before further nodes. */
  readonly settling: Map<string, number>;
  /** The pods that ran before each node's restart, by node name. */
  readonly runningPods: Map<string, PodsBeforeRestart>;
  /** The keys of the steps that were reported as not tested. */
  readonly reported: Set<string>;
  /** The names of tests whose objects may exist. */
  readonly undeleted: Set<string>;
  /** The UIDs of their pods. */
  readonly testPods: Set<string>;
  /** Set once the record in the API is final for this run, so that nothing overwrites it. */
  hasEnded: boolean;
}

export const createTestProgress = (): TestProgress => ({
  changed: { nodes: new Set(), thresholds: new Set(), hasControlPlane: false, hasApiServer: false, hasNetwork: false },
  requiredPeers: new Set(),
  settling: new Map(),
  runningPods: new Map(),
  reported: new Set(),
  undeleted: new Set(),
  testPods: new Set(),
  hasEnded: false,
});

/** What has changed on a node. */
export interface NodeChange {
  readonly machine: ManagedNode;
  /** The processes with new settings. */
  readonly restarted: readonly string[];
  readonly hasNewThresholds: boolean;
}

/** Any change of a control-plane node, also of its kubelet, counts as a change of the control plane. */
export function markNodeChanged({ changed }: TestProgress, { machine, restarted, hasNewThresholds }: NodeChange): void {
  changed.nodes.add(machine.nodeName);
  if (hasNewThresholds) changed.thresholds.add(machine.nodeName);
  changed.hasControlPlane ||= machine.node.role !== 'worker';
  changed.hasApiServer ||= restarted.includes('kube-apiserver');
}

export function markNetworkChanged({ changed, requiredPeers }: TestProgress, nodes: Iterable<string>): void {
  for (const node of nodes) {
    changed.nodes.add(node.toLowerCase());
    requiredPeers.add(node.toLowerCase());
  }
  changed.hasNetwork = true;
}
