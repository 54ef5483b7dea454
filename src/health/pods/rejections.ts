/** Finds in the kubelet's log why it, or the API server, has rejected a static pod. The lines are those of 1.33 to 1.38. */
import { parsePodName } from '../../render/static-pods/static-pod.ts';
import { oneLine } from '../../util/text.ts';
import { unquote } from './problems.ts';

/** The kubelet logs an invalid list only once, and repeats other errors at long intervals, so more lines are needed than usual. */
export const REJECTION_LINES = 5000;

/** The value of a key in a line of klog, such as `err="…"`; '' if it is missing. */
function valueIn(line: string | undefined, key: string): string {
  const [, quoted] = new RegExp(` ${key}=("(?:[^"\\\\]|\\\\.)*")`).exec(line ?? '') ?? [];
  return quoted === undefined ? '' : unquote(quoted);
}

function lastLineAbout(log: string, message: string, podName: string): string | undefined {
  const { namespace, name } = parsePodName(podName);
  return log
    .split('\n')
    .findLast((line) => line.includes(`"${message}"`) && valueIn(line, 'pod') === `${namespace}/${name}`);
}

/**
 * The log from the last line that shows the arrival of one of these pods. The kubelet does not log that an error is over, but
 * this line shows that it has accepted a later file or list.
 * @param podNames including the node name
 */
export function sinceArrivalOf(log: string, podNames: readonly string[]): string {
  const lines = ['Creating a mirror pod for static pod', 'Pod admission denied'].flatMap((message) =>
    podNames.flatMap((podName) => lastLineAbout(log, message, podName) ?? []),
  );
  return log.slice(Math.max(0, ...lines.map((line) => log.lastIndexOf(line))));
}

/** Why the kubelet ignores a manifest file (pkg/kubelet/config/file.go); '' if the log does not say. */
export function fileRejection(log: string, path: string): string {
  const isAboutFile = (line: string) =>
    line.includes('"Could not process manifest file"') && valueIn(line, 'path') === path;
  return oneLine(valueIn(log.split('\n').findLast(isAboutFile), 'err'), 400);
}

/** Why the kubelet does not use the list at its URL (pkg/kubelet/config/http.go); '' if the log does not say. */
export function listRejection(log: string): string {
  const lines = log.split('\n');
  const index = lines.findLastIndex((line) => line.includes('"Failed to read pods from URL'));
  const error = valueIn(lines[index], 'err');
  // A later success normally means that the error is over. That does not hold for an invalid list: the kubelet also logs success
  // when it gets the same invalid list again.
  const isAboutContent = /^(?:invalid pod|static pods may not)/.test(error);
  const isOver =
    !isAboutContent && lines.slice(index).some((line) => line.includes('"Successfully read pods from URL"'));
  // a response that cannot be parsed is quoted completely
  return isOver ? '' : oneLine(error.replace(/received '.*', but couldn't/s, "couldn't"), 400);
}

/**
 * Why the kubelet does not admit a pod, for example for lack of memory (pkg/kubelet/allocation); '' if the log does not say.
 * @param podName including the node name: `default/web-cp1`
 */
export function admissionRejection(log: string, podName: string): string {
  const line = lastLineAbout(log, 'Pod admission denied', podName);
  return oneLine([valueIn(line, 'reason'), valueIn(line, 'message')].filter(Boolean).join(': '), 400);
}

/** The responses of admission plugins, policies and webhooks. */
const DENIAL = /is forbidden: |is invalid: |denied the request|failed calling webhook|^namespaces .* not found/;

/** Denials that end when a new cluster has its Nodes, roles and priority classes. */
const WHILE_STARTING = /no PriorityClass with name system-|nodes? .*not found|cannot create resource|not yet ready/;

/**
 * Why the API server rejects a mirror pod (pkg/kubelet/kubelet.go, tryReconcileMirrorPods); '' if the log has no such error.
 * @param podName including the node name: `kube-scheduler-cp1`
 */
export function mirrorRejection(log: string, podName: string): string {
  const error = valueIn(lastLineAbout(log, 'Failed creating a mirror pod', podName), 'err');
  return DENIAL.test(error) && !WHILE_STARTING.test(error) ? oneLine(error, 400) : '';
}
