import { join } from 'node:path';
import { KUBE_ROUTER } from '../../../../health/checks/network/pods.ts';
import type { ClusterObject } from '../../../../render/cluster/object.ts';
import { below, type JsonMap, listAt, textAt } from '../../../../util/json.ts';
import { readScript } from '../../../../util/shell-script.ts';

/**
 * kube-router leaves its packet filter rules on the nodes when it exits. This builds the DaemonSet that removes them.
 */

const CONTAINER = 'remove-rules';

/** Whether the DaemonSet of kube-router is the result of `buildCleanupDaemonSet`. */
export const isCleanupDaemonSet = (live: JsonMap): boolean =>
  textAt(live, 'spec', 'template', 'spec', 'initContainers', 0, 'name') === CONTAINER;

/**
 * Replaces kube-router with pods that remove its rules, and then become ready. As a new version of the same DaemonSet, each pod starts only
 * after kube-router has exited, and needs neither SSH nor a new image.
 */
export function buildCleanupDaemonSet(live: JsonMap, packageDir: string): ClusterObject {
  const { apiVersion, kind, namespace, name } = KUBE_ROUTER;
  const template = below(live, 'spec', 'template');
  const image = { image: textAt(template, 'spec', 'containers', 0, 'image'), imagePullPolicy: 'IfNotPresent' };
  // policy-rules.sh defines `remove_policy_rules`. It needs `find_program`, which it otherwise gets from the node script
  const script = [
    'find_program() { Tool=$(command -v "$1"); }',
    readScript(join(packageDir, 'templates/node/parts/policy-rules.sh')),
    'remove_policy_rules',
  ].join('\n');

  const pod = {
    automountServiceAccountToken: false,
    // the init container does the work; this one sleeps forever, so that a ready pod shows that the rules are removed
    containers: [{ ...image, name: 'done', command: ['sleep', '2147483647'] }],
    hostNetwork: true,
    imagePullSecrets: listAt(template, 'spec', 'imagePullSecrets'),
    initContainers: [
      {
        ...image,
        name: CONTAINER,
        command: ['sh', '-c', script],
        securityContext: { capabilities: { add: ['NET_ADMIN', 'NET_RAW'] } },
        volumeMounts: [{ name: 'xtables-lock', mountPath: '/run/xtables.lock' }],
      },
    ],
    nodeSelector: { 'kubernetes.io/os': 'linux' },
    priorityClassName: 'system-node-critical',
    serviceAccountName: 'default',
    terminationGracePeriodSeconds: 1,
    tolerations: [{ operator: 'Exists' }],
    volumes: [{ name: 'xtables-lock', hostPath: { path: '/run/xtables.lock', type: 'FileOrCreate' } }],
  };
  const spec = {
    selector: below(live, 'spec', 'selector') ?? {},
    template: { metadata: { labels: below(template, 'metadata', 'labels') ?? {} }, spec: pod },
    // a node that is down must not hold up the others
    updateStrategy: { type: 'RollingUpdate', rollingUpdate: { maxUnavailable: '100%' } },
  };
  return { apiVersion, kind, namespace, name, data: { apiVersion, kind, metadata: { namespace, name }, spec } };
}
