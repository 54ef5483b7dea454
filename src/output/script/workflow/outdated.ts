import { dirname } from 'node:path';
import {
  findOutdatedDirectory,
  type GenerationRecord,
  outdatedDirectoryHint,
  outdatedDirectoryLines,
  recordInFiles,
} from '../../../health/state/generations.ts';
import { findRenewed, judgeInstalled } from '../../../pki/checks/newer.ts';
import { AUTHORITY_PATHS } from '../../../pki/inventory.ts';
import { NODE_LEAVES } from '../../../pki/pki.ts';
import {
  authoritiesIn,
  endsWithState,
  GENERATIONS,
  readGenerations,
  type Trust,
  tokenKeysIn,
} from '../../../pki/records/generation.ts';
import { possibleStates } from '../../../pki/rotation/phase-state.ts';
import type { PkiStore } from '../../../pki/store.ts';
import { openPlainStore } from '../../../pki/store.ts';
import { CHAIN } from '../../../pki/trust/chain.ts';
import { knownCas, trustedIn } from '../../../pki/trust/retired.ts';
import { type Certificate, certificatesIn, isIssuedBy, joinPem } from '../../../pki/x509/certificate.ts';
import { unlessDamaged } from '../../../pki/x509/pem-blocks.ts';
import { certificatePath } from '../../../render/credentials/pki-files.ts';
import { KUBELET_CONFIG, PKI } from '../../../render/layout.ts';
import type { Rejection } from '../../../rules/rejection.ts';
import type { ComparedNode } from '../../../rules/without-apply.ts';
import { manualPage, suggest } from '../../../util/advice.ts';
import { listed } from '../../../util/text.ts';
import { DELIVERY } from '../../files/nodes-directory.ts';
import type { InstalledFiles } from './reports.ts';
import type { DeliverySource } from './source.ts';
import { renderedCertificates } from './stale-files.ts';

/**
 * Checks that a delivery script does not copy from a cluster directory that is older than the cluster, such as a checkout from before a
 * rotation or renewal.
 */

/** Rejects a directory that predates a change of the CAs, the keys or the control-plane nodes. */
export function outdatedTrustRejections(
  source: DeliverySource,
  store: PkiStore,
  nodes: readonly ComparedNode[],
  ofApi: GenerationRecord | undefined,
): readonly Rejection[] {
  // without pki/generations, .delivery/ shows what the files were rendered with
  const stored = readGenerations(store.read(GENERATIONS)?.text ?? '');
  const generations = stored.length ? stored : readGenerations(String(source.read(DELIVERY, GENERATIONS) ?? ''));
  const hasControlPlane = nodes.some(({ now }) => now?.processes.size);
  const ofNodes = nodes.flatMap(({ node, now }) => {
    // a wiped machine may still have the generations of its previous cluster
    if (!now || ![KUBELET_CONFIG, `${PKI}/ca-bundle.crt`, `${PKI}/ca.crt`].some((path) => now.contents.has(path)))
      return [];
    const record = recordInFiles(node, now.contents);
    // A worker that was down may have missed a whole rotation. So if the control plane has reported, a worker's CAs are ignored.
    const isOutranked = hasControlPlane && !now.processes.size;
    return isOutranked ? [{ name: node, generations: record.generations, trust: new Set<string>() }] : [record];
  });

  const records = generations.length ? [...ofNodes, ...(ofApi ? [ofApi] : [])] : ofNodes.map(withoutGenerations);
  const own = { generations, trust: trustIn(store, nodes), known: knownCas(openPlainStore(dirname(store.directory))) };
  const outdated = findOutdatedDirectory(own, records);
  if (!outdated) return [];
  if (outdated.kind === 'unrelated' && hasLostHistory(store, ofNodes)) {
    const hint = `copy /var/lib/bootstrap/generations from a control-plane node to pki/, and run ${suggest(source.renderCommand)}`;
    return [
      {
        field: 'pki/',
        message: `the nodes have the keys of this directory, but pki/${GENERATIONS} was lost or reverted`,
        hint,
      },
    ];
  }

  const hint = `${outdatedDirectoryHint(outdated)}. Without SSH, see ${manualPage('docs/guides/deliver-files.md')}#if-the-newest-copy-is-lost`;
  return [{ field: 'pki/', message: outdatedDirectoryLines(outdated).join('; '), hint }];
}

/** Whether the last generation of a node is exactly the present state of `pki/`. */
function hasLostHistory(store: PkiStore, records: readonly GenerationRecord[]): boolean {
  const [longest] = records.toSorted((a, b) => b.generations.length - a.generations.length);
  return possibleStates(store, undefined).some((state) => endsWithState(longest?.generations ?? [], state));
}

const withoutGenerations = (record: GenerationRecord): GenerationRecord => ({ ...record, generations: [] });

/** The CAs and keys in `pki/`. The providers that encrypt Secrets depend on the cluster file, so they are read from the rendered files. */
function trustIn(store: PkiStore, nodes: readonly ComparedNode[]): Trust {
  const rendered = nodes.flatMap(({ node, wanted }) => [...recordInFiles(node, wanted.contents).trust]);
  // A CI job may have only nodes/, without pki/. The rendered files then show what is trusted.
  if (!store.read('ca.crt')) return new Set(rendered);

  const authorities = Object.entries(AUTHORITY_PATHS).flatMap(([name, path]) => {
    const linesOf = (all: readonly Certificate[]) => (all.length ? authoritiesIn(joinPem(all), name) : []);
    const issuing = linesOf(issuerIn(store, path)).map((line) => line.replace(' trusts ', ' issues '));
    return [...linesOf(trustedIn(store, path)), ...issuing];
  });
  const tokenKeys = unlessDamaged(() => tokenKeysIn(store.read('sa.pub')?.text ?? '')) ?? [];
  return new Set([...authorities, ...tokenKeys, ...rendered.filter((line) => line.startsWith('encryption '))]);
}

const issuerIn = (store: PkiStore, path: string) => certificatesIn(store.read(`${path}.crt`)?.text ?? '').slice(0, 1);

/** The files of a node with the CAs in `pki/` and their issuers. */
const CA_FILES = [...Object.values(AUTHORITY_PATHS).map((path) => `${path}-bundle.crt`), CHAIN];

/** Rejects certificates that would replace newer ones. */
export function olderCertificateRejections(
  source: DeliverySource,
  reports: ReadonlyMap<string, InstalledFiles>,
): readonly Rejection[] {
  const { renderCommand, isCopy } = source;
  const getNewer = `copy pki/ from the directory that has renewed them (for example with \`git pull\`), and run ${suggest(renderCommand)}`;
  const andRender = isCopy ? ` and ${suggest(renderCommand)}` : '';
  const behind = (what: string, ifLost: string): Rejection => ({
    field: 'pki/',
    message: `this cluster directory is behind: ${what}`,
    hint: `${getNewer}. If that directory is lost, ${ifLost}${andRender}`,
  });

  return [...reports].flatMap(([node, report]) => {
    const rendered = (path: string) => renderedCertificates(path, source.read(node, path));
    const now = report.clock;
    const authorities = CA_FILES.flatMap((file) => rendered(`${PKI}/${file}`));

    const newerOnNode = NODE_LEAVES.filter((leaf) => {
      const [own] = rendered(certificatePath(leaf));
      const [installed] = report.certificatesIn(certificatePath(leaf));
      const issuer = own && authorities.find((each) => isIssuedBy(own, each));
      // A rendered certificate that is not valid yet is not older. unusable.ts rejects it.
      if (!own || own.notBefore > now) return false;
      return installed && issuer && judgeInstalled({ own, installed, issuer, now }) !== 'replace';
    });
    const caFiles = CA_FILES.filter(
      (file) => findRenewed(report.certificatesIn(`${PKI}/${file}`), authorities, now).length,
    );

    const rejections = caFiles.map((file) =>
      behind(
        `${node} has a renewed CA certificate in ${PKI}/${file}`,
        `replace the older certificate in pki/ by that one, and run ${suggest('bootstrap render')}`,
      ),
    );
    if (!newerOnNode.length) return rejections;

    const what = `${node} has newer or longer valid certificates (${listed(newerOnNode, 3)})`;
    return [
      ...rejections,
      behind(
        what,
        `or to go back to these settings, check this machine's clock, and run ${suggest('bootstrap certs renew')}`,
      ),
    ];
  });
}
