import type { RejectedField } from '../config/field-changes.ts';
import { valuesByName } from '../kubernetes/flags/command-line.ts';
import { isTaken, type ProcessChange, type Rejection, type Rule } from './rejection.ts';
import type { Running } from './running.ts';

/** NodeRestriction allows a kubelet to register only with the name in its certificate, which it renews automatically. */
export const nodeName: Rule<ProcessChange> = ({ controlPlane, running }) =>
  controlPlane.flatMap(({ now, wanted }): readonly Rejection[] => {
    const rename = otherNode(now, wanted);
    if (!rename) return [];
    const what = `the machine of ${rename.to} is already the node ${rename.from}`;
    // if the old name is still a node of the cluster, two nodes lead to the same machine
    return [{ field: running.has(rename.from) ? 'spec.ssh' : 'spec.nodes[].name', what }];
  });

/** The current and the desired name, if they differ. */
export const otherNode = (now: Running, wanted: Running) => changed(now.nodeName, wanted.nodeName);

const changed = (from: string | undefined, to: string | undefined) =>
  from === undefined || to === undefined || from === to ? undefined : { from, to };

/** A kubelet manages only the containers of its own runtime: those of the previous one would keep running next to the new ones. */
export const containerRuntime: Rule<ProcessChange> = ({ controlPlane, etcd, readyApis }) =>
  controlPlane.flatMap(({ node, now, wanted }) => {
    const sockets = otherRuntime(now, wanted);
    const isRunning = etcd.answering.has(node) || readyApis.has(node);
    if (!sockets || !isRunning) return [];

    const what = `${node}: the control plane runs in ${sockets.from}, which ${sockets.to} does not manage`;
    return [{ field: 'spec.kubelet.criSocket', what }];
  });

/** The current and the desired socket, if they differ. */
export const otherRuntime = (now: Running, wanted: Running) => changed(socketOf(now), socketOf(wanted));

function socketOf({ kubelet }: Running): string | undefined {
  const endpoint = kubelet?.['containerRuntimeEndpoint'];
  // /var/run is a link to /run on every system with systemd
  return typeof endpoint === 'string' && endpoint ? endpoint.replace('//var/run/', '//run/') : undefined;
}

/** A kube-apiserver rejects tokens of an unknown issuer or key with 401. That would affect all pods at once. */
export const serviceTokens: Rule<ProcessChange> = (change) =>
  change.controlPlane.flatMap(({ node, now, wanted }): readonly Rejection[] => {
    const isNewToCluster = (values: (running: Running) => readonly string[]) =>
      !isTaken(change, (running) => values(running).join() === values(wanted).join());
    const rejections: Rejection[] = [];

    // the first issuer signs, all are accepted
    const [issuer] = issuers(now);
    if (issuer !== undefined && !issuers(wanted).includes(issuer) && isNewToCluster(issuers))
      rejections.push({
        field: fieldOf(issuer, ...issuers(wanted)),
        what: `${node} would reject tokens of ${issuer}, which all pods use`,
      });

    const lostKeyFile = verifyingKeys(now).find((file) => !keyFiles(wanted).includes(file));
    if (lostKeyFile !== undefined && isNewToCluster(keyFiles))
      rejections.push({
        field: 'spec.apiServer.extraArgs.service-account-key-file',
        what: `${node} would reject tokens that are verified by ${lostKeyFile}, which all pods use`,
      });

    return rejections;
  });

const apiServerFlagValues = ({ processes }: Running, name: string): readonly string[] =>
  valuesByName(processes.get('kube-apiserver')?.flags ?? []).get(name) ?? [];
const issuers = (running: Running) => apiServerFlagValues(running, 'service-account-issuer');
const keyFiles = (running: Running) => apiServerFlagValues(running, 'service-account-key-file');

/** The files that verify newly signed tokens: the one that belongs to the signing key, or all if there is no such file. */
function verifyingKeys(running: Running): readonly string[] {
  const files = keyFiles(running);
  const [signing = ''] = apiServerFlagValues(running, 'service-account-signing-key-file');
  const own = files.filter((file) => file === signing || file === signing.replace(/\.key$/, '.pub'));
  return own.length ? own : files;
}

/** The field that has caused a change between these issuers. The default issuer is derived from the DNS domain. */
function fieldOf(...issuers: readonly string[]): RejectedField {
  return issuers.every((issuer) => issuer.startsWith('https://kubernetes.default.svc.'))
    ? 'spec.networking.dnsDomain'
    : 'spec.apiServer.extraArgs.service-account-issuer';
}
