import type { Cluster } from '../../config/cluster.ts';
import type { Workspace } from '../../operation/load-cluster.ts';
import { day } from '../../pki/checks/life.ts';
import { pkiInventory } from '../../pki/inventory.ts';
import { openPlainStore } from '../../pki/store.ts';
import { certificatesIn } from '../../pki/x509/certificate.ts';

/** When a new cluster would stop, and how to prevent that. */
export function expiryLines({ dir }: Workspace, cluster: Cluster, flags = ''): readonly string[] {
  const [node] = cluster.controlPlaneNodes;
  if (!node) return [];

  const { extendOnNodes } = cluster.pki;
  const store = openPlainStore(dir);
  const paths = extendOnNodes
    ? pkiInventory(cluster).authorities.map(({ path }) => path)
    : [`nodes/${node.name}/apiserver`];
  const ends = paths.flatMap((path) => certificatesIn(store.read(`${path}.crt`)?.text ?? '')[0]?.notAfter ?? []);
  if (!ends.length) return [];

  const date = day(Math.min(...ends));
  if (extendOnNodes) return ['', `The control-plane nodes extend their certificates until a CA expires, on ${date}.`];
  return [
    '',
    `Certificates expire on ${date}: run \`bootstrap certs renew --apply${flags}\` before,`,
    'or let the nodes extend them: set spec.pki.extendOnNodes to true.',
  ];
}
