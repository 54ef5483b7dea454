import { locate } from '../../config/tree.ts';
import { containerOf } from '../../kubernetes/api/manifest.ts';
import { lastFlag } from '../../kubernetes/flags/command-line.ts';
import { formatHostPort } from '../../kubernetes/values/addresses.ts';
import { type Diagnostic, errorAt, type Located } from '../../util/errors.ts';
import { below, isMap, type JsonMap, listAt, textAt } from '../../util/json.ts';
import type { DraftPod, NodeInput } from '../context.ts';
import { BLOCK_OF } from '../layout.ts';
import { accepts, type Listener, podListeners } from '../machine/listeners.ts';

/**
 * Checks that the kubelet's health probes of a control-plane pod still reach its process after the user has changed ports or addresses.
 */

const PROBES = ['startupProbe', 'livenessProbe', 'readinessProbe'] as const;
const NETWORK_ACTIONS = ['httpGet', 'tcpSocket'] as const;

/** The target of a container's probe. */
type Probe = ReturnType<typeof probesOf>[number];

export function probesOf({ data, component }: DraftPod) {
  const container = containerOf(data, component);
  return PROBES.flatMap((name) => {
    const kind = NETWORK_ACTIONS.find((each) => isMap(below(container, name, each)));
    const action = kind && below(container, name, kind);
    if (!kind || !isMap(action)) return [];

    return {
      name,
      kind,
      port: portNumber(container, action),
      /** Undefined = the pod's own address, which is that of the host. */
      host: textAt(action, 'host') || undefined,
      scheme: textAt(action, 'scheme') || 'HTTP',
      path: textAt(action, 'path') || '/',
      hasHeaders: listAt(action, 'httpHeaders').length > 0,
    };
  });
}

function portNumber(container: JsonMap | undefined, action: JsonMap): number | undefined {
  const { port } = action;
  if (typeof port === 'number') return port;
  const named = listAt(container, 'ports').find((item) => below(item, 'name') === port);
  const number = below(named, 'containerPort');
  return typeof number === 'number' ? number : undefined;
}

/** Checks that probes use ports on which the process listens: if the startup probe fails, the kubelet restarts the pod repeatedly. */
export function checkProbePorts(input: NodeInput, pod: DraftPod): readonly Diagnostic[] {
  const listeners = podListeners(input, pod);
  const port = lastFlag(pod.flags, 'secure-port')?.value;
  // the catalogue has already reported an invalid port. Port 0 is different: it turns the server off, so the probes fail
  const isPortInvalid = !listeners.length && port !== undefined && !/^0+$/.test(port);
  if (isPortInvalid) return [];

  const diagnostics = new Map<string, Diagnostic>();
  for (const probe of probesOf(pod)) {
    const problem = problemOf(input, probe, listeners);
    if (problem) diagnostics.set(problem, errorAt(placeOf(input, pod), `${pod.component}: ${problem}`));
  }
  return [...diagnostics.values()];
}

function problemOf({ node }: NodeInput, probe: Probe, listeners: readonly Listener[]): string | undefined {
  const { port, host = node.addresses[0] } = probe;
  if (port === undefined) return 'its probes refer to a container port that does not exist';

  const scheme = probe.kind === 'httpGet' ? probe.scheme : undefined;
  if (listeners.some((listener) => accepts(listener, { host, port, scheme }))) return undefined;

  const places = listeners.map(
    (each) => `${each.scheme} ${formatHostPort({ host: each.address || '::', port: each.port })}`,
  );
  const actual = [...new Set(places)].join(', ') || 'no port';
  const probed = `${scheme ?? 'TCP'} ${formatHostPort({ host, port })}`;
  return `its probes connect to ${probed}, but it listens on ${actual}, so the kubelet would restart it repeatedly`;
}

/** The user's flag for the port, or the last patch, or the version that selects the template. */
function placeOf({ cluster, node }: NodeInput, pod: DraftPod): Located {
  const flags = pod.component === 'etcd' ? ['listen-metrics-urls'] : ['secure-port', 'bind-address'];
  const decided = flags.map((name) => lastFlag(pod.flags, name)?.at).find(Boolean);
  const removed = node[BLOCK_OF[pod.component]].extraArgs.find((arg) => flags.includes(arg.name))?.at;
  const patched = node.patches.findLast((patch) => patch.target === pod.component)?.at;
  return decided ?? removed ?? patched ?? locate(cluster.spec, ['kubernetesVersion']);
}
