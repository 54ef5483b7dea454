import { join } from 'node:path';
import { relative } from 'node:path/posix';
import type { Cluster, ClusterNode } from '../../config/cluster.ts';
import { formatHostPort } from '../../kubernetes/values/addresses.ts';
import { extensionSchedule } from '../../pki/checks/life.ts';
import { AUTHORITY_PATHS, leavesOfNode } from '../../pki/inventory.ts';
import { readAsset } from '../../util/assets.ts';
import { INCLUDE, reducedTo } from '../../util/shell-script.ts';
import { HOUR_MS } from '../../util/time-units.ts';
import {
  EXTENSION_SCRIPT,
  EXTENSION_SERVICE,
  EXTENSION_START,
  EXTENSION_TIMER,
  KUBERNETES,
  NODE_STATE,
  PKI,
} from '../layout.ts';
import { emitUnit } from '../machine/systemd-unit.ts';
import { ADMIN_KUBECONFIG, type DraftFile, draftFile } from '../node-files.ts';
import { advertiseAddress } from '../view/common.ts';
import { leafPath } from './pki-files.ts';
import { originalOf } from './pki-parts.ts';

/**
 * With spec.pki.extendOnNodes, a timer on each control-plane node signs its certificates again before they expire, with the
 * same keys. This file renders the script and the systemd units for that (templates/node/parts/extend.sh).
 */

/** The script for nodes with only the verb `extend`. Nodes that get their files without `apply` lack the complete one. */
export function readExtensionScript(packageDir: string): string {
  const read = (name: string) => String(readAsset(join(packageDir, 'templates', 'node', name)));
  const script = read('node.sh').replace(INCLUDE, (_, name: string) =>
    /\/(lock|extend)\.sh$/.test(name) ? read(name) : '',
  );
  return reducedTo(script, ['do_extend']);
}

/**
 * The files that a node extends, by the path of their CA's key; empty without `spec.pki.extendOnNodes`.
 * @param files its certificates and keys, with the copies for each component
 */
export function extendedPaths(
  cluster: Cluster,
  node: ClusterNode,
  files: readonly DraftFile[],
): ReadonlyMap<string, readonly string[]> {
  const byKey = new Map<string, readonly string[]>();
  for (const [leaf, { authority, isExtendable }] of leavesOfNode(cluster, node)) {
    if (!isExtendable) continue;

    const key = `${PKI}/${AUTHORITY_PATHS[authority]}.key`;
    const copies = files.map(({ path }) => path).filter((path) => originalOf(path) === `${leafPath(leaf)}.crt`);
    byKey.set(key, [...(byKey.get(key) ?? []), ...(leaf === 'admin' ? [ADMIN_KUBECONFIG] : copies)]);
  }
  return byKey;
}

const apiServerOf = (node: ClusterNode): string =>
  formatHostPort({ host: advertiseAddress(node), port: node.apiServer.bindPort });

const HEADER = '# Made by bootstrap; the next apply overwrites what is changed here.';

/** @param paths from `extendedPaths` */
export function extensionFiles(
  { pki, controlPlaneNodes }: Cluster,
  node: ClusterNode,
  paths: ReadonlyMap<string, readonly string[]>,
  script: string | undefined,
): readonly DraftFile[] {
  if (!paths.size) return [];
  if (script === undefined) throw new Error('the script that extends certificates was not loaded');

  const validity = pki.certValidityHours * HOUR_MS;
  const { margin, interval } = extensionSchedule(validity);
  const seconds = (milliseconds: number) => String(Math.floor(milliseconds / 1000));
  const files = [...paths].flat(2).map((path) => relative(KUBERNETES, path));

  // the script also restarts an API server whose internal certificate is about to expire (`renew_loopback`). For that,
  // API_SERVERS has this node's position in the order of names, the number of nodes, and their API servers, its own first
  const others = controlPlaneNodes.filter(({ name }) => name !== node.name);
  const position = others.filter(({ name }) => name < node.name).length;
  const apiServers = [position, others.length + 1, ...[node, ...others].map(apiServerOf)];

  const service = emitUnit({
    before: [
      HEADER,
      '[Unit]',
      'Description=Extends the certificates of this node before they expire',
      `RequiresMountsFor=${NODE_STATE} ${KUBERNETES}`,
      'After=bootstrap-recover.service',
      'Before=kubelet.service',
      'StartLimitIntervalSec=0',
      '[Service]',
      'Type=oneshot',
      'TimeoutStartSec=5min',
      `Environment="API_SERVERS=${apiServers.join(' ')}"`,
    ],
    command: ['/bin/sh', EXTENSION_SCRIPT, 'extend', seconds(validity), seconds(margin), ...files],
    after: [],
  });
  // these times do not depend on the clock, which may be corrected only after the boot
  const times = ['OnActiveSec=0', `OnUnitInactiveSec=${seconds(interval)}`, 'OnClockChange=yes', 'AccuracySec=1s'];
  // unlike `systemctl enable`, a drop-in needs no link, so each method of delivering files can install it
  const wants = 'Wants=bootstrap-extend.timer bootstrap-extend.service';

  const unit = (path: string, ...lines: readonly string[]) =>
    draftFile(path, 0o644, () => `${[HEADER, '[Unit]', ...lines].join('\n')}\n`);
  return [
    draftFile(EXTENSION_SCRIPT, 0o644, () => script),
    draftFile(EXTENSION_SERVICE, 0o644, () => service),
    unit(EXTENSION_TIMER, 'Description=When the certificates of this node are checked', '[Timer]', ...times),
    unit(EXTENSION_START, wants),
  ];
}
