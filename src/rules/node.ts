import type { RejectedField } from '../config/field-changes.ts';
import { valuesByName } from '../kubernetes/flags/command-line.ts';
import { parseCsvRecord } from '../kubernetes/values/go-values.ts';
import { findHiddenName, SNI_ADVICE, SNI_FLAG } from '../render/check/sni.ts';
import { suggest } from '../util/advice.ts';
import { isAlreadyInUse, type ProcessChange, type Rejection, type Rule } from './rejection.ts';
import type { Running } from './running.ts';

/**
 * Rules for what identifies a node and what its clients trust: its name, provider ID and container runtime, the
 * issuers, keys and audiences of service account tokens, and the certificates that its API server serves.
 */

/**
 * Rejects a new node name. NodeRestriction allows a kubelet to register only with the name in its certificate, and the kubelet
 * keeps that name when it renews the certificate.
 */
export const nodeName: Rule<ProcessChange> = ({ controlPlane, running }) =>
  controlPlane.flatMap(({ now, wanted }): readonly Rejection[] => {
    const rename = otherNode(now, wanted);
    if (!rename) return [];
    const message = `the machine of ${rename.to} is already the node ${rename.from}`;
    // if the old name is still a node of the cluster, two nodes lead to the same machine
    return [{ field: running.has(rename.from) ? 'spec.ssh' : 'spec.nodes[].name', message }];
  });

/** The current and the desired name, if they differ. */
export const otherNode = (now: Running, desired: Running) => changed(now.nodeName, desired.nodeName);

const changed = (from: string | undefined, to: string | undefined) =>
  from === undefined || to === undefined || from === to ? undefined : { from, to };

/** The API does not allow a change of a Node's provider ID. */
export function changedProviderId(
  name: string,
  current: string | undefined,
  desired: string | undefined,
): readonly Rejection[] {
  if (!desired || !current || desired === current) return [];
  const message = `the Node ${name} has the ID ${current}, which cannot be changed to ${desired}`;
  const hint = `restore it. For a new machine, run ${suggest(`bootstrap nodes replace ${name} --provider-id ID`)}`;
  return [{ field: 'spec.nodes[].providerID', message, hint }];
}

/** A kubelet manages only the containers of its own runtime: those of the previous one would keep running next to the new ones. */
export const containerRuntime: Rule<ProcessChange> = ({ controlPlane, etcd, readyApis }) =>
  controlPlane.flatMap(({ node, now, wanted }) => {
    const sockets = otherRuntime(now, wanted);
    const isRunning = etcd.answering.has(node) || readyApis.has(node);
    if (!sockets || !isRunning) return [];

    const message = `${node}: the control plane runs in ${sockets.from}, which ${sockets.to} does not manage`;
    return [{ field: 'spec.kubelet.criSocket', message }];
  });

/** The current and the desired socket, if they differ. */
export const otherRuntime = (now: Running, desired: Running) => changed(socketOf(now), socketOf(desired));

function socketOf({ kubelet }: Running): string | undefined {
  const endpoint = kubelet?.['containerRuntimeEndpoint'];
  // /var/run is a link to /run on every system with systemd
  return typeof endpoint === 'string' && endpoint ? endpoint.replace('//var/run/', '//run/') : undefined;
}

/** A kube-apiserver rejects tokens of an unknown issuer or key with 401. That would affect all pods at once. */
export const serviceTokens: Rule<ProcessChange> = (change) =>
  change.controlPlane.flatMap(({ node, now, wanted }): readonly Rejection[] => {
    // values that a node already runs with belong to an interrupted change, which may be resumed
    const isNewToCluster = (values: (running: Running) => readonly string[]) =>
      !isAlreadyInUse(change, (running) => values(running).join() === values(wanted).join());
    const rejections: Rejection[] = [];

    // the first issuer signs, all are accepted
    const [issuer] = issuers(now);
    if (issuer !== undefined && !issuers(wanted).includes(issuer) && isNewToCluster(issuers))
      rejections.push({
        field: fieldOf(issuer, ...issuers(wanted)),
        message: `${node} would reject tokens of ${issuer}, which all pods use`,
      });

    const lostKeyFile = verifyingKeys(now).find((file) => !keyFiles(wanted).includes(file));
    if (lostKeyFile !== undefined && isNewToCluster(keyFiles))
      rejections.push({
        field: 'spec.apiServer.extraArgs.service-account-key-file',
        message: `${node} would reject tokens that are verified by ${lostKeyFile}, which all pods use`,
      });

    return rejections;
  });

/** A token has all audiences of the kube-apiserver that has issued it, and is accepted if one of them is still listed. */
export const tokenAudiences: Rule<ProcessChange> = (change) =>
  change.controlPlane.flatMap(({ node, now, wanted }): readonly Rejection[] => {
    const before = audiences(now);
    const after = audiences(wanted);
    // without the flag, only the issuers change, which `serviceTokens` judges
    const hasFlag = [now, wanted].some((each) => givenAudiences(each).length);
    const isAccepted = !before.length || !after.length || before.some((each) => after.includes(each));
    if (!hasFlag || isAccepted || change.acceptsNewTokens) return [];
    if (isAlreadyInUse(change, (running) => audiences(running).join() === after.join())) return [];

    // the values are left out, because they may come from secret values of a profile
    const message = `${node} would reject the tokens of all running pods, because none of its current audiences is left`;
    return [{ field: 'spec.apiServer.extraArgs.api-audiences', message }];
  });

/**
 * Rejects an SNI certificate from an untrusted CA for a name that the cluster's clients use. Workers would notice that
 * only when they reconnect: after the node has passed its checks.
 */
export const servedCertificate: Rule<ProcessChange> = (change) =>
  change.controlPlane.flatMap(({ node, wanted }) => {
    const hosts = [change.endpointHost ?? [], apiServerFlagValues(wanted, 'advertise-address')].flat();
    return wanted.untrustedSni.flatMap((sni): readonly Rejection[] => {
      const name = findHiddenName(sni, hosts);
      if (!name || isAlreadyInUse(change, (running) => apiServerFlagValues(running, SNI_FLAG).includes(sni.value)))
        return [];

      const message = `${node} would serve ${sni.path} for ${name}, but the cluster's own clients do not trust its CA`;
      return [{ field: `spec.apiServer.extraArgs.${SNI_FLAG}`, message, hint: SNI_ADVICE }];
    });
  });

const apiServerFlagValues = ({ processes }: Running, name: string): readonly string[] =>
  valuesByName(processes.get('kube-apiserver')?.flags ?? []).get(name) ?? [];
const issuers = (running: Running) => apiServerFlagValues(running, 'service-account-issuer');
const givenAudiences = (running: Running) =>
  apiServerFlagValues(running, 'api-audiences').flatMap((value) => parseCsvRecord(value) ?? []);
const audiences = (running: Running) => (givenAudiences(running).length ? givenAudiences(running) : issuers(running));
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
