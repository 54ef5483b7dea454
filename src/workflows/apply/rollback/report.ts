import { FIX_FORWARD_HINT } from '../../../rollout/roll-back-node.ts';
import { suggest } from '../../../util/advice.ts';
import { describeCheck } from '../../smoke-test/await-verdict.ts';
import type { CheckOutcome } from '../../smoke-test/verdict.ts';

/** The messages and hints with which a failed `apply` reports its rollback. */

export const FAILED_TEST_HINT = `${suggest('bootstrap status')} may show the cause. Later runs fail until the test passes, or until you run ${suggest('bootstrap apply --skip-work-checks')}`;

const STOPPED_PODS_HINT = `correct cluster.yaml and run ${suggest('bootstrap apply')} again. If pods may stop, drain each node and update it with ${suggest('bootstrap apply --node NAME --retry --skip-work-checks')}`;

export const describeRegressions = (lines: readonly string[]): string =>
  ['the change has broken what worked before:', ...lines].join('\n  ');

export interface RollbackEnd {
  /**
   * How the rollback has ended:
   * - `nothing`: there was nothing that could be rolled back
   * - `kept`: the step that has failed could not be undone, and has reported why
   * - `rejected`: the rollback would do harm
   * - `incomplete`: the rollback has failed
   * - `tested`: the cluster was tested again after the rollback
   */
  readonly last: 'nothing' | 'kept' | 'rejected' | 'incomplete' | 'tested';
  /** The checks that still fail after the rollback. */
  readonly remaining: readonly CheckOutcome[];
  /** The nodes and workloads that keep the change. */
  readonly kept: readonly string[];
  readonly hasStoppedPods: boolean;
}

/** The last lines of the error. Without a hint, that of the original error applies. Pure. */
export function describeRollbackEnd({ last, remaining, kept, hasStoppedPods }: RollbackEnd): {
  readonly lines: readonly string[];
  readonly hint?: string;
} {
  if (last === 'kept') return { lines: [] };
  if (last === 'rejected') return { lines: [], hint: FIX_FORWARD_HINT };
  if (last === 'incomplete') return { lines: [], hint: FAILED_TEST_HINT };
  if (last === 'nothing')
    return { lines: ['packages that have passed their test are not rolled back'], hint: FAILED_TEST_HINT };

  const [failure] = remaining;
  if (failure) {
    const result =
      failure.isUnread || failure.state !== 'failed'
        ? 'the test after the rollback could not be finished'
        : 'the rollback has not helped, so the cause may lie elsewhere';
    return { lines: [`${result}: ${describeCheck(failure)}`], hint: FAILED_TEST_HINT };
  }

  const lines = kept.length ? [`not rolled back, because the tests pass: ${kept.join(', ')}`] : [];
  if (!hasStoppedPods) return { lines: [...lines, 'this works again'] };
  return {
    lines: [...lines, 'check these pods: a rejected or evicted pod is replaced only if it has a controller'],
    hint: STOPPED_PODS_HINT,
  };
}
