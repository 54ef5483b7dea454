/**
 * Rows of the table of causes (`table.ts`) about the user's static pods, and mirror pods. Each row turns the evidence of a check
 * into a message and a hint; `cause.ts` explains the fields. A mirror pod is the object with which a kubelet shows a static pod
 * in the API.
 */

import type { Problem } from '../../util/problem.ts';
import { listed } from '../../util/text.ts';
import { cause } from './cause.ts';

interface PodTrouble extends Problem {
  /** `default/web`. */
  readonly pod: string;
  readonly hint: string;
}

interface RejectedMirror {
  readonly pod: string;
  readonly namespace: string;
  /** The API server's response, from the kubelet's log. */
  readonly message: string;
  /** The LimitRanges of the namespace, if the message is about resources. */
  readonly limitRanges: readonly string[];
}

/** Only `status` looks for these causes, so they neither block a change nor roll it back. */
export const STATIC_POD_CAUSES = {
  'static-pod-down': cause<PodTrouble>({
    code: 'static-pod',
    message: ({ pod, message }) => `static pod ${pod}: ${message}`,
    hint: ({ hint }) => hint,
    follows: ['runtime', 'kubelet', 'pod-network'],
    identity: ({ pod }) => pod,
  }),
  'mirror-rejected': cause<RejectedMirror>({
    code: 'admission',
    message: ({ pod, message }) => `${pod} runs, but the API server rejects its mirror pod: "${message}"`,
    hint: ({ namespace, limitRanges }, { kubectl }) => {
      const inNamespace = `${kubectl} -n ${namespace}`;
      const step = limitRanges.length
        ? `change the LimitRange ${listed(limitRanges)}, or remove it: \`${inNamespace} delete limitrange ${limitRanges.join(' ')}\``
        : `correct what the message names, or exempt the namespace ${namespace} from that quota, policy or webhook`;
      return `${step}. The kubelet tries again within two minutes`;
    },
    follows: ['writes'],
    identity: ({ pod }) => pod,
  }),
};
