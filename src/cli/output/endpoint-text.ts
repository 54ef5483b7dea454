import type { EndpointReport, FormerUse } from '../../health/endpoints/report.ts';
import { suggest } from '../../util/advice.ts';
import { shellQuoted } from '../../util/posix-quote.ts';
import { count, listed } from '../../util/text.ts';
import type { TextOptions } from '../io.ts';
import { printable, wrap } from './format.ts';

/**
 * Formats the state of a change of the API endpoint. An old (`former`) endpoint stays in the API servers' certificates until the
 * user drops it, so that its clients keep working. `gone` lists the endpoints that are being removed from them.
 */

const LABEL = 'endpoint ';
const INDENT = ' '.repeat(LABEL.length);

/**
 * Old endpoints that are still in the certificates, their clients, and what to do about them.
 * @param managed workers in the cluster file: `apply` configures their endpoint
 */
export function endpointLines(
  report: EndpointReport | undefined,
  managed: readonly string[],
  io: TextOptions,
): readonly string[] {
  if (!report) return [];

  const labelled = (texts: readonly string[]) => texts.flatMap((text) => wrap(printable(text), io, LABEL));
  const indented = (texts: readonly string[]) => texts.flatMap((text) => wrap(printable(text), io, INDENT));

  const unused = report.isApiDown ? '' : '; no known kubelet uses it';
  const removedTexts = report.gone.map(
    ({ name, controlPlane }) => `${name} is removed from the certificates of ${listed(controlPlane, 6)}${unused}`,
  );
  const keptTexts = report.former.map(
    (each) => `${each.endpoint} stays in the certificates (current: ${report.current}): ${usersOf(each)}`,
  );
  if (!keptTexts.length) return labelled(removedTexts);

  const workers = new Set(report.former.flatMap((each) => each.workers));
  const unmanaged = [...workers].filter((node) => !managed.includes(node));
  const lines = [...labelled(keptTexts), ...indented(unknownClientLines(report))];
  if (unmanaged.length) lines.push(...switchCommands(unmanaged, report.current, io.columns));
  return [...lines, ...indented([dropAdvice(report.former)]), ...labelled(removedTexts)];
}

function usersOf({ workers, objects }: FormerUse): string {
  const users = [...workers, ...objects];
  if (!users.length) return 'no known client uses it';
  return `${listed(users, 6)} ${users.length > 1 ? 'use' : 'uses'} it`;
}

function unknownClientLines({ unknownWorkers, skippedWorkers, isApiDown }: EndpointReport): readonly string[] {
  const silent = unknownWorkers.map(({ node, why }) => `${node} (${why})`);
  const skipped = `${count(skippedWorkers, 'worker')} that joined later ${skippedWorkers > 1 ? 'have' : 'has'}`;

  const lines: string[] = [];
  if (isApiDown) lines.push('no API server responds, so its clients are unknown');
  if (silent.length) lines.push(`${listed(silent, 6)} cannot be checked, and may use it`);
  if (skippedWorkers) lines.push(`${skipped} not been checked yet`);
  return lines;
}

/**
 * Shell commands that switch unmanaged workers to the current endpoint, each only if it can connect to it.
 * They are not wrapped, so that users can copy them.
 */
function switchCommands(workers: readonly string[], current: string, columns: number): readonly string[] {
  const names = workers.length > 1 ? 'these workers' : workers.join();
  return [
    ...wrap(`To switch ${names} to ${current} without restarting pods:`, columns, INDENT),
    `    new=https://${current}`,
    `    for node in ${printable(workers.map(shellQuoted).join(' '))}; do ssh root@$node "`,
    '      curl -sSo /dev/null --cacert /etc/kubernetes/pki/ca.crt $new/readyz &&',
    "      sed -i 's|server: .*|server: $new|' /etc/kubernetes/kubelet.conf &&",
    '      systemctl restart kubelet"; done',
  ];
}

function dropAdvice([first, ...more]: readonly FormerUse[]): string {
  const which = first && !more.length ? first.endpoint : 'HOST:PORT';
  return `Keep its DNS name and load balancer. Users' kubeconfigs and other clients cannot be checked: when no client uses it any longer, remove it with ${suggest(`bootstrap apply --drop-endpoint ${which}`)}.`;
}
