import type { Cluster } from '../../config/cluster.ts';
import type { Workspace } from '../../directory/workspace.ts';
import { day } from '../../pki/checks/life.ts';
import { pkiInventory } from '../../pki/inventory.ts';
import { openPlainStore } from '../../pki/store.ts';
import { certificatesIn } from '../../pki/x509/certificate.ts';
import { suggest } from '../../util/advice.ts';

/**
 * Tells the user of a new cluster when its certificates expire, and what to do before that. With `spec.pki.extendOnNodes`, the
 * control-plane nodes extend their own certificates, so only the CAs and the workers' serving certificates matter.
 * @param flags the options that select the cluster, such as ` --dir prod`
 */
export function expiryLines({ dir }: Workspace, cluster: Cluster, flags = ''): readonly string[] {
  const [node] = cluster.controlPlaneNodes;
  if (!node) return [];

  const store = openPlainStore(dir);
  const firstExpiry = (paths: readonly string[]) => {
    const ends = paths.flatMap((path) => certificatesIn(store.read(`${path}.crt`)?.text ?? '')[0]?.notAfter ?? []);
    return ends.length ? day(Math.min(...ends)) : undefined;
  };
  const renew = `run ${suggest(`bootstrap certs renew --apply${flags}`)} before`;

  const { extendOnNodes } = cluster.pki;
  const date = firstExpiry(
    extendOnNodes ? pkiInventory(cluster).authorities.map(({ path }) => path) : [`nodes/${node.name}/apiserver`],
  );
  if (!date) return [];
  if (!extendOnNodes)
    return [
      '',
      `Certificates expire on ${date}: ${renew},`,
      'or let the nodes extend them: set spec.pki.extendOnNodes to true.',
    ];

  const workersDate = firstExpiry(cluster.workers.map(({ name }) => `nodes/${name}/kubelet-server`));
  return [
    '',
    `Control-plane nodes extend their certificates until a CA expires, on ${date}.`,
    ...(workersDate ? [`The serving certificates of workers expire on ${workersDate}: ${renew}.`] : []),
  ];
}
