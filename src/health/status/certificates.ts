import { hasCertificate } from '../../pki/certificate.ts';
import { daysLeft, lifeInWords, lifeState, renewalWindow } from '../../pki/life.ts';
import { PKI } from '../../render/layout.ts';
import { groupByKey, isoTime, listed, oneLine } from '../../util/text.ts';
import { certificateName } from '../certificates/inventory.ts';
import { SERVING } from '../certificates/served.ts';
import type { CertificateSeen, NodeComponent, NodeState } from '../node-state.ts';
import type { ClusterObservation } from './observe.ts';
import { type CertificateStatus, type Problem, problem } from './status.ts';

/** All certificates of all nodes without duplicates, the first to expire on top. */
export function certificateStatuses(
  { nodes, certValidity }: Pick<ClusterObservation, 'nodes' | 'certValidity'>,
  now: number,
): readonly CertificateStatus[] {
  const found = new Map<string, CertificateStatus>();
  const add = (node: string, seen: CertificateSeen, servedBy: CertificateStatus['servedBy'], name: string) => {
    // the same certificate may also be in a bundle
    const key = `${seen.fingerprint} ${servedBy ?? ''}`;
    const before = found.get(key);
    // whether `render` issues it decides when it counts as expiring
    const isIssuedHere = seen.path.startsWith(`${PKI}/`) && !AUTHORITY_NAME.test(certificateName(seen.path));
    found.set(key, {
      name: before?.name ?? name,
      path: before?.path ?? oneLine(seen.path),
      nodes: before?.nodes.includes(node) ? before.nodes : [...(before?.nodes ?? []), node],
      notAfter: isoTime(seen.notAfter),
      daysLeft: daysLeft(seen.notAfter, now),
      state: lifeState(seen, now, isIssuedHere && certValidity ? renewalWindow(certValidity) : undefined),
      servedBy,
    });
  };
  for (const { node, certificates, served } of nodes) {
    for (const seen of [...certificates].sort((a, b) => a.path.length - b.path.length)) {
      add(node, seen, undefined, oneLine(certificateName(seen.path)));
    }
    for (const { server, port, path = '', certificate } of served) {
      if (typeof certificate === 'string' || hasCertificate(certificates, certificate)) continue;
      add(node, { ...certificate, path }, server, `${server} on port ${port}`);
    }
  }
  return [...found.values()].sort((a, b) => (a.notAfter < b.notAfter ? -1 : a.notAfter > b.notAfter ? 1 : 0));
}

const RENEW = 'run `bootstrap render` to renew certificates that expire soon, then `bootstrap apply` to install them';

/** The certificate problems of one node, or of several with a shared certificate. */
export function certificateProblems(
  statuses: readonly CertificateStatus[],
  nodes: readonly NodeState[],
  now: number,
): readonly Problem[] {
  const several = expiredOnSeveral(statuses, now);
  const ends = new Set(statuses.filter(isAuthority).map(({ notAfter }) => notAfter));
  // shared certificates belong to no node
  const groups = groupByKey(statuses.map((each) => [each.nodes.length > 1 ? undefined : each.nodes[0], each]));
  const ofGroups = [undefined, ...nodes.map(({ node }) => node)]
    .flatMap((node) => ofGroup(node, groups.get(node) ?? [], ends, now))
    .filter(({ code }) => code !== 'certificate-expired' || !several.length);
  return [...several, ...ofGroups, ...nodes.flatMap((node) => inMemory(node, now))];
}

/** A certificate that only a process still uses, although it has a file, is reported by `inMemory`. */
const isCurrent = ({ servedBy, path }: CertificateStatus): boolean => servedBy === undefined || path === '';

/** Certificates that expired together with their CA are a different problem. */
const isExpiredLeaf = (each: CertificateStatus): boolean =>
  each.state === 'expired' && !isAuthority(each) && isCurrent(each);

/** Nodes with expired certificates that only need to be renewed. */
export function nodesWithExpired(statuses: readonly CertificateStatus[]): ReadonlySet<string> {
  return new Set(statuses.filter(isExpiredLeaf).flatMap(({ nodes }) => nodes));
}

/** If certificates have expired on several nodes, this is reported as one problem. */
function expiredOnSeveral(statuses: readonly CertificateStatus[], now: number): readonly Problem[] {
  const expired = statuses.filter((each) => each.state === 'expired' && isCurrent(each));
  const nodes = [...new Set(expired.flatMap(({ nodes: on }) => on))].sort();
  const [first] = expired;
  if (!first || nodes.length < 2 || !expired.every(isExpiredLeaf)) return [];
  const names = [...new Set(expired.map(({ name }) => name))].sort();
  const ago = lifeInWords(now - Date.parse(first.notAfter));
  const what = `certificates of ${listed(nodes, 5)} have expired, the first ${ago} ago: ${listed(names, 5)}`;
  return [problem('error', 'certificate-expired', what, `components that use them cannot connect. ${RENEW_ALL}`)];
}

const RENEW_ALL =
  '`bootstrap apply` issues new ones and installs them on all control-plane nodes in parallel, without restarting pods; change nothing else before';

/** @param ends expiry dates of the CAs: renewing a certificate does not help if its CA expires at the same time */
function ofGroup(node: string | undefined, all: readonly CertificateStatus[], ends: ReadonlySet<string>, now: number) {
  return (['expired', 'ending', 'not-yet-valid'] as const).flatMap((state) => {
    const some = all.filter((each) => each.state === state && isCurrent(each));
    const [first] = some;
    if (!first) return [];
    const left = lifeInWords(Date.parse(first.notAfter) - now);
    const names = listed(some.map(({ name }) => name));
    const isOne = some.length === 1;
    const when = {
      expired: `expired ${left} ago`,
      ending: `${isOne ? 'expires' : 'expire'} in ${left}`,
      'not-yet-valid': `${isOne ? 'is' : 'are'} not valid yet`,
    };
    const what = `the ${isOne ? 'certificate' : 'certificates'} ${names} ${when[state]}`;
    const hint =
      state === 'not-yet-valid' ? EARLY : some.some(({ notAfter }) => ends.has(notAfter)) ? AUTHORITY : RENEW;
    return [problem(state === 'ending' ? 'warning' : 'error', `certificate-${state}`, what, hint, { node })];
  });
}

const EARLY = 'check the clocks of this machine and of the machine that issued it';
const AUTHORITY = '`bootstrap apply` does not replace CAs, and their certificates expire with them: plan a CA rotation';

const AUTHORITY_NAME = /(^|\/)(front-proxy-)?ca(-bundle)?$/;

export function isAuthority({ name }: Pick<CertificateStatus, 'name'>): boolean {
  return AUTHORITY_NAME.test(name);
}

/** A process that still uses an old certificate, although its file was renewed. */
function inMemory({ node, certificates, served }: NodeState, now: number): readonly Problem[] {
  return served.flatMap(({ server, port, path, certificate }) => {
    const onDisk = certificates.filter((each) => each.path === path);
    if (typeof certificate === 'string' || path === undefined || !onDisk.length) return [];
    if (hasCertificate(onDisk, certificate)) return [];
    const { notAfter } = certificate;
    const { component } = SERVING[server];
    const over = notAfter <= now;
    const end = over ? `expired ${lifeInWords(now - notAfter)} ago` : `expires in ${lifeInWords(notAfter - now)}`;
    const what = `on port ${port}, it still uses an old certificate, which ${end}; ${oneLine(path)} contains a different one`;
    const hint = `it reloads the file within a minute; if it does not, ${restart(component)} on ${node}`;
    return [problem(over ? 'error' : 'warning', 'certificate-in-memory', what, hint, { node, component })];
  });
}

function restart(component: NodeComponent): string {
  return component === 'kubelet'
    ? '`systemctl restart kubelet`'
    : `\`crictl stop $(crictl ps -q --name ${component})\` (the kubelet restarts it)`;
}
