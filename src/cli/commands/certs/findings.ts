import { relative } from 'node:path';
import { allNodes } from '../../../config/cluster.ts';
import { poolWorkers } from '../../../directory/pools.ts';
import { chosenNodes } from '../../../directory/select-nodes.ts';
import { diagnose } from '../../../health/causes/diagnose.ts';
import type { CertificateRow } from '../../../health/certificates/inventory.ts';
import type { LiveView } from '../../../health/certificates/live.ts';
import { removedInApiFindings } from '../../../health/checks/status/certificates.ts';
import { findKeyFaults } from '../../../pki/checks/keys.ts';
import { EXPIRED_CA_ADVICE, expiresWithCa, lifeState, RENEWED_CA_ADVICE } from '../../../pki/checks/life.ts';
import { authorityLabel, type ListedState } from '../../../pki/list.ts';
import { openPlainStore } from '../../../pki/store.ts';
import { isRemoved } from '../../../pki/trust/retired.ts';
import { type CertificateFacts, factsOf } from '../../../pki/x509/facts.ts';
import { externalEtcdFiles, externalRenewalAdvice, firstToExpire } from '../../../render/credentials/external-etcd.ts';
import { EXTENSION_TIMER } from '../../../render/layout.ts';
import { manualPage, suggest } from '../../../util/advice.ts';
import { groupByKey } from '../../../util/text.ts';
import type { Overview } from './overview.ts';

/**
 * Decides what `certs check` reports: each certificate or key with a problem, in the cluster directory or on the nodes, together with its
 * fix.
 */

interface Fix {
  /** Undefined if no command is needed. */
  readonly command?: string;
  readonly hint?: string;
}

/** A certificate that has expired, expires soon, is not valid yet, cannot be read, or is rejected by Kubernetes. */
export interface CertificateFinding extends Fix {
  readonly node: string | undefined;
  readonly name: string;
  /** Undefined for a certificate that is only on a control-plane node. */
  readonly row?: CertificateRow;
  readonly state: ListedState;
  readonly facts: CertificateFacts | undefined;
  /** Where it was found, unless in the cluster directory: `on the node`, `shown on port 6443`. */
  readonly where?: string;
  /** For a file of `spec.files`: its path on the nodes. */
  readonly path?: string;
  /** The time on its node. */
  readonly now?: number;
  /** A key or another file that has no row; its path is relative to the cluster directory, unless `where` is set. */
  readonly fault?: { readonly path: string; readonly message: string };
}

export function keyFindings({ workspace: { dir } }: Overview): readonly CertificateFinding[] {
  return findKeyFaults(openPlainStore(dir)).map(({ subject, file, message, hint }) => ({
    node: undefined,
    name: subject === 'service-account' ? 'service-account key' : `${subject} CA`,
    state: 'misfit',
    facts: undefined,
    fault: { path: relative(dir, file), message },
    hint,
  }));
}

/**
 * The certificate that expires first in each file of `spec.files`, whether it is valid or not. The files for an external etcd are
 * skipped, because `overview.rows` has them.
 * @param chosen the values of `--node`; worker pools are included only without it
 */
export async function certificatesInFiles(
  { workspace, cluster, now, within, clusterFlags }: Overview,
  chosen: readonly string[] | undefined,
): Promise<readonly CertificateFinding[]> {
  const names = chosenNodes(cluster, chosen);
  const pools = chosen?.length ? [] : await poolWorkers(workspace, cluster);
  const nodes = [...allNodes(cluster).filter(({ name }) => names.has(name)), ...pools];
  const ofEtcd = externalEtcdFiles(cluster).map(({ path }) => path);

  const found = new Map<string, CertificateFinding>();
  for (const { path, content, at } of nodes.flatMap(({ files }) => files)) {
    const certificate = ofEtcd.includes(path) ? undefined : firstToExpire(content, now.getTime());
    if (!certificate) continue;

    const state = lifeState(certificate, now.getTime(), within);
    const hint = `get a new certificate from its issuer, replace it in the source of that file, and run ${suggest(`bootstrap apply${clusterFlags}`)}`;
    const finding = { node: undefined, name: path, path, state, facts: factsOf(certificate), hint };
    found.set(path + certificate.fingerprint, { ...finding, where: `in ${at.path}` });
  }
  return [...found.values()];
}

/** All expired and expiring certificates, the first to expire on top. */
export function findingsOf(overview: Overview, inFiles: readonly CertificateFinding[]): readonly CertificateFinding[] {
  const all = [
    ...overview.rows.flatMap((row) => findingsInDirectory(row, overview)),
    ...inFiles.filter(({ state }) => state !== 'ok'),
    ...findingsOnNodes(overview),
  ];
  return all.sort((a, b) => (a.facts?.notAfter ?? 0) - (b.facts?.notAfter ?? 0));
}

function findingsInDirectory(row: CertificateRow, overview: Overview): readonly CertificateFinding[] {
  // a mere mismatch with the configuration is not reported: the certificate works unless Kubernetes rejects it
  if (row.time === 'ok' && !row.rejections.length) return [];
  const { node, facts } = row;
  const state = row.rejections.length ? row.state : (row.time ?? row.state);
  const name = row.kind === 'authority' && !row.isOfExternalEtcd ? authorityLabel(row) : row.name;
  return [{ node, name, row, state, facts, ...fixFor(row, overview) }];
}

function fixFor(row: CertificateRow, overview: Overview): Fix {
  const { rows, clusterFlags } = overview;
  if (row.time === 'not-yet-valid') {
    return { hint: 'check the clocks of this machine and of the machine that issued it' };
  }
  if (row.isOfExternalEtcd)
    return { hint: externalRenewalAdvice('source', row.path, suggest(`bootstrap apply${clusterFlags}`)) };

  const issuer = rows.find(
    ({ kind, name, roles }) => kind === 'authority' && name === row.authority && roles.includes('issues'),
  );
  // an expired CA must be fixed first, both for its own row and for the certificates that it has issued
  const dependsOnIssuer = row.kind !== 'authority' || row === issuer;
  if (issuer?.time === 'expired' && dependsOnIssuer)
    return { hint: isOwnRoot(issuer) ? EXPIRED_CA_ADVICE : RENEWED_CA_ADVICE };

  return row.kind === 'authority' ? fixForAuthority(row, issuer, overview) : fixForLeaf(row, issuer, overview);
}

function fixForAuthority(row: CertificateRow, issuer: CertificateRow | undefined, { clusterFlags }: Overview): Fix {
  if (row.facts === undefined) return { hint: 'restore it from your backup of pki/' };
  if (row.roles.includes('chain'))
    return {
      hint: `Kubernetes does not need this issuer, but clients such as Python's do: ${suggest(`bootstrap certs import FILE${clusterFlags}`)} replaces it`,
    };

  const isOnlyTrusted = row.roles.every((role) => role === 'trusted');
  // only a CA that takes part in a rotation has an age (old or new)
  if (isOnlyTrusted && row.age === undefined) {
    return { hint: `remove it from ${row.path} when no certificate of this CA is in use` };
  }

  if (row === issuer && !isOwnRoot(issuer)) return renewOrReplaceCa(row, issuer, clusterFlags);
  return rotateCa(row, clusterFlags);
}

function fixForLeaf(
  row: CertificateRow,
  issuer: CertificateRow | undefined,
  { cluster, clusterFlags, expiresWithin }: Overview,
): Fix {
  const requestFromCa = { command: `bootstrap certs csr${clusterFlags}`, hint: 'its CA is external' };
  if (row.rejections.length)
    return issuer?.hasKey ? { command: `bootstrap certs renew --apply${clusterFlags}` } : requestFromCa;

  if (row.facts && issuer?.facts && expiresWithCa(row.facts, issuer.facts)) {
    if (!isOwnRoot(issuer)) return renewOrReplaceCa(row, issuer, clusterFlags);
    return { ...rotateCa(row, clusterFlags), hint: 'it expires with its CA' };
  }

  if (issuer && !issuer.hasKey) return requestFromCa;
  if (!row.facts) return { command: `bootstrap render${clusterFlags}` };
  const command = `bootstrap certs renew --expires-within ${expiresWithin} --apply${clusterFlags}`;
  return cluster.pki.extendOnNodes ? { command, hint: 'without SSH, leave out --apply' } : { command };
}

/** Whether bootstrap can replace this CA without the user's help: it is a root CA, and pki/ has its key. */
const isOwnRoot = ({ hasKey, isIntermediate }: CertificateRow) => hasKey && !isIntermediate;

function rotateCa({ authority }: CertificateRow, clusterFlags: string): Fix {
  return { command: `bootstrap certs rotate-ca ${authority} --apply${clusterFlags}` };
}

/** For an external or intermediate CA, whose new certificate the user must provide. */
function renewOrReplaceCa({ authority }: CertificateRow, issuer: CertificateRow, clusterFlags: string): Fix {
  const keyOption = issuer.hasKey ? ` --new-ca-key ${authority}=FILE` : '';
  const replace = `bootstrap certs rotate-ca ${authority} --new-ca ${authority}=FILE${keyOption} --apply${clusterFlags}`;
  return { hint: `${RENEWED_CA_ADVICE}; or replace the CA: ${suggest(replace)}` };
}

const WITHOUT_SSH = `without SSH, see ${manualPage('docs/guides/certs.md')}#renew-without-ssh`;

/** The problems that only `--live` finds: in the files of the nodes, in the certificates that processes serve, and in the API. */
function findingsOnNodes({ live, clusterFlags }: Overview): readonly CertificateFinding[] {
  if (!live) return [];

  const apply = { command: `bootstrap apply${clusterFlags}` };
  const files: readonly CertificateFinding[] = live.differing
    .filter(({ state }) => state !== 'ok')
    .map(({ node, row, facts, state, now }) => {
      // if the node has the same certificate as pki/, its state can only differ because the clocks do
      const isDueToClock = state === 'not-yet-valid' || facts.fingerprint === row.facts?.fingerprint;
      const fix = isDueToClock ? { ...apply, hint: 'first check the clocks of the node and of this machine' } : apply;
      return { node, name: row.name, state, facts, now, where: 'on the node', ...fix };
    });

  const isReported = ({ node, facts }: CertificateFinding) =>
    files.some((file) => file.node === node && file.facts?.fingerprint === facts?.fingerprint);
  const served = servedFindings(live, apply).filter((finding) => !isReported(finding));
  const ofCas = [...untrustedFindings(live, apply), ...apiFindings(live), ...timerFindings(live)];
  return [...ofCas, ...files, ...served, ...kubeletFindings(live, apply), ...externalEtcdFindings(live, apply)];
}

/** Certificates on nodes whose CA pki/ does not trust. Reports only the first one for each node and CA. */
function untrustedFindings(
  { untrusted }: LiveView,
  apply: { readonly command: string },
): readonly CertificateFinding[] {
  const groups = groupByKey(untrusted.map((each) => [`${each.node} ${each.authority}`, each]));
  return [...groups.values()].flatMap(([first]): readonly CertificateFinding[] => {
    if (!first) return [];

    const { node, authority, place: path, certificate, origin } = first;
    const message = `has a certificate of a CA that ${isRemoved(origin) ? 'a rotation has removed' : 'pki/ does not trust'}`;
    const hint = `for a reverted machine, or without SSH, see ${manualPage('docs/guides/disaster-recovery.md')}#a-reverted-machine`;
    const found = { node, name: `${authority} CA`, facts: factsOf(certificate), fault: { path, message } };
    return [{ ...found, state: 'misfit', where: 'on the node', ...apply, hint }];
  });
}

function apiFindings({ removedInApi }: LiveView): readonly CertificateFinding[] {
  return removedInApi.flatMap((each) =>
    diagnose(removedInApiFindings([each])).map(({ message, hint }): CertificateFinding => {
      const found = { name: `${each.authority} CA`, facts: factsOf(each.certificate), where: 'in the API' };
      return { ...found, node: undefined, state: 'misfit', fault: { path: each.place, message }, hint };
    }),
  );
}

/** Nodes whose systemd timer does not extend their certificates (`spec.pki.extendOnNodes`). */
function timerFindings({ notExtending }: LiveView): readonly CertificateFinding[] {
  return diagnose(notExtending).map(({ node, message, hint }) => ({
    ...{ node, name: 'timer', state: 'misfit', facts: undefined, where: 'on the node' },
    fault: { path: EXTENSION_TIMER, message },
    hint,
  }));
}

function servedFindings(live: LiveView, apply: Fix & { readonly command: string }): readonly CertificateFinding[] {
  const findings: CertificateFinding[] = [];
  for (const { node, server, port, facts, state, now, row } of live.served) {
    // If pki/ has the same certificate, `findingsInDirectory` reports it. That is not so for an extendable one, which the node
    // should extend before it expires (`spec.pki.extendOnNodes`): only the served copy shows whether it did.
    const isInDirectory = row?.facts?.fingerprint === facts.fingerprint && !facts.isExtendable;
    // clients do not verify self-signed certificates of a process, and the process regenerates them
    if (state === 'ok' || facts.issuedBy === 'itself' || isInDirectory) continue;

    // how the node's file compares with pki/; `unseen` if it was not checked, as without SSH
    const fileOnNode = row && live.agreements.get(row)?.node;
    let fix: Fix = apply;
    if (fileOnNode === 'unseen') fix = { ...apply, hint: WITHOUT_SSH };
    if (fileOnNode === 'same' && row?.facts?.fingerprint !== facts.fingerprint)
      fix = { hint: `${server} reloads the new file within minutes; if it does not, restart it` };
    findings.push({ node, name: row?.name ?? server, state, facts, now, where: `shown on port ${port}`, ...fix });
  }
  return findings;
}

/** The client certificates that kubelets have requested themselves. */
function kubeletFindings(live: LiveView, apply: Fix & { readonly command: string }): readonly CertificateFinding[] {
  return live.foreign
    .filter(({ kind, state }) => kind === 'own' && state !== 'ok')
    .map(({ node, facts, state, now }) => {
      const hint = `the kubelet renews it automatically; if it does not, see \`journalctl -u kubelet\` on ${node}`;
      const fix = state === 'expired' ? apply : { hint };
      return { node, name: 'kubelet', state, facts, now, where: 'its own, on the node', ...fix };
    });
}

function externalEtcdFindings(
  live: LiveView,
  apply: Fix & { readonly command: string },
): readonly CertificateFinding[] {
  return live.externalEtcd
    .filter(({ state }) => state !== 'ok')
    .map(({ node, name, state, facts, path, renewal }): CertificateFinding => {
      const hint = externalRenewalAdvice(renewal, path, suggest(apply.command));
      if (renewal === 'member') return { node: undefined, name, state, facts, where: `shown at ${path}`, hint };
      return { node, name, state, facts, where: 'on the node', hint };
    });
}
