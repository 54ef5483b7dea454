/**
 * The advice about the kubeconfigs of people and tools outside of the cluster, which a rotation of the cluster CA
 * cannot update.
 */

import { join } from 'node:path';
import { inspectFiles } from '../../pki/rotation/files.ts';
import { readJournal, untrustedIssuers } from '../../pki/rotation/overlay.ts';
import { CHAIN } from '../../pki/trust/chain.ts';
import { PKI } from '../../render/layout.ts';
import { suggest } from '../../util/advice.ts';
import { shellQuoted } from '../../util/posix-quote.ts';
import type { RotationRun } from './context.ts';

/** What the users of a cluster must do when its CA is rotated. No check can find their kubeconfigs. */
export function describeUserKubeconfigs({ workspace, store, config: { cluster } }: RotationRun) {
  // with an intermediate CA, users also need its issuers, so they get the node's chain file
  const journal = readJournal(store);
  const bundle =
    journal && untrustedIssuers(inspectFiles(store, journal, 'kubernetes'), 'trust') ? CHAIN : 'ca-bundle.crt';
  const file = workspace.show(join(workspace.dir, 'nodes', cluster.controlPlaneNodes[0]?.name ?? '', PKI, bundle));
  return {
    file,
    need: "users' kubeconfigs and copies of admin.conf need both CAs: otherwise they stop working in the issue phase",
    trust: `From the trust phase on, ${file} has both. Users add them with \`kubectl config set-cluster ${shellQuoted(cluster.name)} --embed-certs --certificate-authority ${bundle}\``,
    certificates: `Client certificates of the old CA stop working in the distrust phase. From the issue phase on, ${suggest('bootstrap kubeconfig NAME')} creates new ones; for admins, run ${suggest('bootstrap kubeconfig NAME --admin')}`,
  };
}

/** @param hints more advice */
export function warnAboutUserKubeconfigs(run: RotationRun, ...hints: readonly string[]): void {
  if (!run.settings.subjects.includes('kubernetes')) return;
  const { need, trust, certificates } = describeUserKubeconfigs(run);
  run.warn(need, [trust, certificates, ...hints].join('\n  '));
}
