import {
  findOutdatedDirectory,
  type GenerationRecord,
  outdatedDirectoryHint,
  outdatedDirectoryLines,
  recordInFiles,
} from '../../health/state/generations.ts';
import { isRenewedAuthority, judgeInstalled } from '../../pki/checks/newer.ts';
import { AUTHORITY_PATHS } from '../../pki/inventory.ts';
import { NODE_LEAVES } from '../../pki/pki.ts';
import { authoritiesIn, GENERATIONS, readGenerations, type Trust, tokenKeysIn } from '../../pki/records/generation.ts';
import type { PkiStore } from '../../pki/store.ts';
import { type Certificate, certificatesIn, isIssuedBy, joinPem } from '../../pki/x509/certificate.ts';
import { unlessDamaged } from '../../pki/x509/pem-blocks.ts';
import { PKI } from '../../render/layout.ts';
import type { Rejection } from '../../rollout/changes/rejection.ts';
import type { ComparedNode } from '../../rollout/changes/without-apply.ts';
import { listed } from '../../util/text.ts';
import type { NodeReport } from './reports.ts';
import type { DeliverySource } from './source.ts';
import { certificatePath, renderedCertificates, trustedIn } from './stale-files.ts';

/** Rejects a directory that predates a change of the CAs, the keys or the control-plane nodes. */
export function outdatedTrustRejections(
  store: PkiStore,
  nodes: readonly ComparedNode[],
  ofApi: GenerationRecord | undefined,
): readonly Rejection[] {
  const generations = readGenerations(store.read(GENERATIONS)?.text ?? '');
  const hasControlPlane = nodes.some(({ now }) => now?.processes.size);
  const ofNodes = nodes.flatMap(({ node, now }) => {
    if (!now?.contents.size) return [];
    const record = recordInFiles(node, now.contents);
    // a worker that was down may have missed a whole rotation, so the CAs of the control plane take precedence
    const isOutranked = hasControlPlane && !now.processes.size;
    return isOutranked ? [{ name: node, generations: record.generations, trust: new Set<string>() }] : [record];
  });

  const records = generations.length ? [...ofNodes, ...(ofApi ? [ofApi] : [])] : ofNodes.map(withoutGenerations);
  const outdated = findOutdatedDirectory({ generations, trust: trustIn(store, nodes) }, records);
  if (!outdated) return [];
  return [{ field: 'pki/', what: outdatedDirectoryLines(outdated).join('; '), way: outdatedDirectoryHint(outdated) }];
}

const withoutGenerations = (record: GenerationRecord): GenerationRecord => ({ ...record, generations: [] });

/** The CAs and keys in `pki/`. The providers that encrypt Secrets depend on the cluster file, so they are read from the rendered files. */
function trustIn(store: PkiStore, nodes: readonly ComparedNode[]): Trust {
  const authorities = Object.entries(AUTHORITY_PATHS).flatMap(([name, path]) => {
    const linesOf = (all: readonly Certificate[]) => (all.length ? authoritiesIn(joinPem(all), name) : []);
    const issuing = linesOf(issuerIn(store, path)).map((line) => line.replace(' trusts ', ' issues '));
    return [...linesOf(trustedIn(store, path)), ...issuing];
  });
  const tokenKeys = unlessDamaged(() => tokenKeysIn(store.read('sa.pub')?.text ?? '')) ?? [];
  const rendered = nodes.flatMap(({ node, wanted }) => [...recordInFiles(node, wanted.contents).trust]);
  return new Set([...authorities, ...tokenKeys, ...rendered.filter((line) => line.startsWith('encryption '))]);
}

const issuerIn = (store: PkiStore, path: string) => certificatesIn(store.read(`${path}.crt`)?.text ?? '').slice(0, 1);

/** Rejects certificates that would replace newer ones. */
export function olderCertificateRejections(
  source: DeliverySource,
  store: PkiStore,
  reports: ReadonlyMap<string, NodeReport>,
  now: number,
): readonly Rejection[] {
  const issuers = Object.values(AUTHORITY_PATHS).flatMap((path) => issuerIn(store, path));
  const { renderCommand } = source;
  const getNewer = `get pki/ from the copy that has renewed them (for example with \`git pull\`), and run \`${renderCommand}\``;

  return [...reports].flatMap(([node, report]) => {
    const pairIn = (path: string) => {
      const [own] = renderedCertificates(path, source.read(node, path));
      const installed = report.certificateIn(path);
      return own && installed && { own, installed, now };
    };

    const leaves = NODE_LEAVES.filter((leaf) => {
      const pair = pairIn(certificatePath(leaf));
      const issuer = pair && issuers.find((each) => isIssuedBy(pair.own, each));
      return pair && issuer && judgeInstalled({ ...pair, issuer }) !== 'replace';
    });
    const authorities = Object.values(AUTHORITY_PATHS).filter((path) => {
      const pair = pairIn(`${PKI}/${path}.crt`);
      return pair && isRenewedAuthority(pair);
    });

    const rejections: Rejection[] = [];
    if (leaves.length) {
      const what = `this cluster directory is behind: ${node} has newer or longer valid certificates (${listed(leaves, 3)})`;
      const andRender = renderCommand.includes('--out') ? ` and \`${renderCommand}\`` : '';
      const way = `${getNewer}. If that copy is lost, or to go back to these settings, check this machine's clock, and run \`bootstrap certs renew\`${andRender}`;
      rejections.push({ field: 'pki/', what, way });
    }
    for (const path of authorities) {
      const way = `${getNewer}. If that copy is lost, copy ${PKI}/${path}.crt from the node to pki/ first`;
      rejections.push({
        field: 'pki/',
        what: `this cluster directory is behind: ${node} has a renewed ${path}.crt`,
        way,
      });
    }
    return rejections;
  });
}
