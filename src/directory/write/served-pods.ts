import { join } from 'node:path';
import { formatHostPort } from '../../kubernetes/values/addresses.ts';
import { CERTIFICATE, publishedIndex } from '../../output/serve/layout.ts';
import {
  planServed,
  publishCertificate,
  publishServed,
  type ServedChange,
  type WantedServed,
} from '../../output/serve/published.ts';
import { readRecipients, readStored } from '../../pki/store.ts';
import { certificatesIn, isIssuedBy } from '../../pki/x509/certificate.ts';
import { authorityOf } from '../../render/credentials/kubeconfig.ts';
import { suggest } from '../../util/advice.ts';
import { type Diagnostic, warning } from '../../util/errors.ts';
import { entryOf } from '../../util/json.ts';
import { sha256 } from '../../util/sha256.ts';
import { listed } from '../../util/text.ts';
import type { RenderedCluster } from '../cluster-directory.ts';

/**
 * Updates `serve/` in the cluster directory, from which `bootstrap serve` gives kubelets their static pods with `via: http`.
 * src/output/serve has the format.
 */

/** How `serve/` differs from the rendered cluster. */
export interface ServePlan {
  readonly changes: readonly ServedChange[];
  /** What is outdated, for messages: `the pods of w1`. */
  readonly outdated: readonly string[];
  readonly warnings: readonly string[];
  /** Kubelets load the result at their next poll. The caller must hold the lock of the cluster directory. */
  readonly publish: (nodes: ReadonlySet<string>) => Promise<void>;
}

export const serveFolder = ({ workspace }: Pick<RenderedCluster, 'workspace'>): string => join(workspace.dir, 'serve');

/** @param selected nodes whose pods may change. Those with an invalid pod keep their published list. */
export function planServeFolder(directory: RenderedCluster, selected: ReadonlySet<string>): ServePlan {
  const invalid = directory.rendered.served.filter(({ isInvalid }) => isInvalid).map(({ node }) => node);
  const blocked = invalid.filter((node) => selected.has(node));
  const chosen = new Set([...selected].filter((node) => !blocked.includes(node)));

  const root = serveFolder(directory);
  const index = publishedIndex(root);
  const wanted = wantedServed(directory);
  const changes = planServed(root, wanted, chosen);

  const outdated = changes.length ? [`the pods of ${listed(changes.map(({ node }) => node))}`] : [];
  if (index && wanted) {
    const withNewToken = [...wanted.tokens]
      .filter(([node, token]) => {
        const published = entryOf(index.nodes, node);
        return chosen.has(node) && published?.list && published.token !== sha256(token.reveal());
      })
      .map(([node]) => node);
    if (withNewToken.length) outdated.push(`the token of ${listed(withNewToken)}`);
    if (index.endpoint !== wanted.endpoint) outdated.push('the endpoint');
    if (index.tls.certificate !== sha256(wanted.tls.certificate)) outdated.push('the server certificate');
  }

  return {
    changes,
    outdated,
    warnings: [
      ...describeMove(index?.endpoint, wanted?.endpoint),
      ...(blocked.length
        ? [`the pods by URL of ${listed(blocked)} are not updated, because one of them is invalid`]
        : []),
    ],
    publish: async (nodes) => {
      const changing = new Set([...nodes].filter((node) => chosen.has(node)));
      if (wanted || chosen.size) await publishServed(root, wanted, changing);
    },
  };
}

const HOW_TO_PUBLISH = `${suggest('bootstrap apply')} updates it; without SSH, run ${suggest('bootstrap render --publish')}`;

/** For commands that render the files of nodes, but must not change what running kubelets load. */
export function warnIfUnpublished(directory: RenderedCluster, chosen: ReadonlySet<string>): readonly Diagnostic[] {
  const { outdated } = planServeFolder(directory, chosen);
  const shown = directory.workspace.show(serveFolder(directory));
  return outdated.length ? [warning(`${shown}/ is not up to date: ${outdated.join(', ')}`, HOW_TO_PUBLISH)] : [];
}

/**
 * Copies the current server certificate to `serve/`, if that exists, and keeps its pods and tokens. It warns instead if kubelets might
 * reject the certificate. The caller must hold the lock of the cluster directory.
 */
export async function renewServedCertificate(
  directory: RenderedCluster,
): Promise<{ readonly isRenewed: boolean; readonly warnings: readonly Diagnostic[] }> {
  const root = serveFolder(directory);
  const index = publishedIndex(root);
  const wanted = wantedServed(directory);
  if (!index || !wanted || index.tls.certificate === sha256(wanted.tls.certificate))
    return { isRenewed: false, warnings: [] };

  const keep = (reason: string) => ({
    isRenewed: false,
    warnings: [
      warning(`${directory.workspace.show(root)}/ keeps its old certificate, because ${reason}`, HOW_TO_PUBLISH),
    ],
  });
  if (index.endpoint !== wanted.endpoint) return keep('spec.serve.endpoint has changed');

  const [old] = certificatesIn(readStored(join(root, CERTIFICATE))?.text ?? '');
  const trusted = certificatesIn(authorityOf(directory.rendered.identities, 'kubernetes').bundle);
  if (old && !trusted.some((ca) => isIssuedBy(old, ca))) return keep('the cluster CA has changed');

  await publishCertificate(root, index, wanted);
  return { isRenewed: true, warnings: [] };
}

const EFFECTS = { start: 'starts', restart: 'is replaced', stop: 'stops' } as const;

/** `default/web starts, default/cache stops`. */
export const describePodChanges = ({ pods }: ServedChange): string =>
  pods.map(({ name, kind }) => `${name} ${EFFECTS[kind]}`).join(', ');

/** For `-o json`. */
export const servedData = (changes: readonly ServedChange[]) =>
  changes.map(({ node, kind, pods }) => ({ node, kind, pods: pods.map((pod) => ({ ...pod })) }));

/**
 * Warns about a new endpoint. Pod UIDs depend on the URL (pkg/kubelet/config/common.go), and the server reads its port
 * only at startup.
 */
function describeMove(from: string | undefined, to: string | undefined): readonly string[] {
  if (from === undefined || to === undefined || from === to) return [];
  const restart = `If its port changes, restart ${suggest('bootstrap serve')} afterwards`;
  return [`spec.serve.endpoint changes from ${from} to ${to}, so all pods by URL restart. ${restart}`];
}

function wantedServed({
  workspace,
  config,
  rendered: { served, identities },
}: RenderedCluster): WantedServed | undefined {
  const { name, serve } = config.cluster;
  if (!serve || !identities.serve) return undefined;

  const { pair, tokens } = identities.serve;
  const endpoint = formatHostPort(serve.endpoint);
  const recipients = readRecipients(join(workspace.dir, 'pki'));
  return { cluster: name, endpoint, pollSeconds: serve.pollSeconds, served, tokens, tls: pair, recipients };
}
