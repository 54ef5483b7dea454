/** The steps of the smoke test, in their order, with their names in messages. */
export const STEP_TITLES = {
  endpoint: 'the API endpoint',
  'system-pods': 'admission of system pods',
  webhooks: 'admission webhooks',
  'token-volume': 'tokens for new pods',
  'existing-token': 'tokens of running pods',
  admission: 'admission of a new workload',
  creation: 'creation of its pod',
  scheduling: 'scheduling',
  start: 'start of a new pod',
  log: 'reading its log',
  token: 'its service account token',
  dns: 'DNS for a new Service',
  service: 'a new Service',
  'dns-service': 'cluster DNS',
  'api-service': 'the Service of the API',
  'pod-network': 'connections to other nodes',
} as const;

export type Step = keyof typeof STEP_TITLES;

export interface TestOutcome {
  /**
   * - `failed`: it does not work, or not yet
   * - `blocked`: something outside of the cluster file prevents the check, such as a quota
   * - `delayed`: like `blocked`, but the blocker may disappear soon
   */
  readonly state: 'passed' | 'failed' | 'blocked' | 'delayed';
  /** The evidence; '' if it has passed. */
  readonly text: string;
  /** Set if the control plane has to do this work, not the tested node. */
  readonly component?: 'kube-apiserver' | 'kube-controller-manager' | 'kube-scheduler';
  /** The API or the node has not responded, so the next attempt may have a different result. */
  readonly isUnread?: boolean;
  /** How long it may fail, if that differs from the usual time. */
  readonly seconds?: number | undefined;
  /** The test pod was started, and has crashed. So no component is still waiting for a restarted API server. */
  readonly isCrashing?: boolean;
  /** A network policy that existed before the change may explain it. */
  readonly hasOldPolicy?: boolean;
  /** The nodes at the other end of a connection that has failed. One of them would have been enough. */
  readonly peers?: readonly string[];
}

export interface StepResult extends TestOutcome {
  readonly step: Step;
  /** The earlier step that has not passed. The outcome is that of the earlier step. */
  readonly waitsFor?: Step;
}

export const PASSED: TestOutcome = { state: 'passed', text: '' };
export const failedOutcome = (text: string): TestOutcome => ({ state: 'failed', text });
export const blockedOutcome = (text: string): TestOutcome => ({ state: 'blocked', text });
export const delayedOutcome = (text: string): TestOutcome => ({ state: 'delayed', text });

/** The results of steps that need each other, of which `stuck` is the first that has not passed. */
export function buildResultsStuckAtStep(
  steps: readonly Step[],
  stuck: Step,
  outcome: TestOutcome,
): readonly StepResult[] {
  const index = steps.indexOf(stuck);
  return [
    ...steps.slice(0, index).map((step) => ({ step, ...PASSED })),
    { step: stuck, ...outcome },
    ...steps.slice(index + 1).map((step) => ({ step, ...outcome, waitsFor: stuck })),
  ];
}
