import { vi } from 'vitest';
import { workspaceFor } from '../../src/cli/workspace.ts';
import { type RenderDirectoryOptions, renderClusterDirectory } from '../../src/directory/cluster-directory.ts';
import { loadChecked } from '../../src/directory/load/check-cluster.ts';
import type { ManagedNode } from '../../src/health/connect/managed-node.ts';
import { readCertificate } from '../../src/pki/x509/certificate.ts';
import type { Connections } from '../../src/session/connections.ts';
import { readInstalledCertificates } from '../../src/session/newer-certificates.ts';
import { withInstalledCertificates } from '../../src/session/session.ts';
import { withNewerCertificates } from '../../src/workflows/desired/endpoints.ts';
import { DAY } from './pki-tools.ts';
import { unprotectedFile } from './spec.ts';

const START = Date.parse('2030-01-01T12:00:00Z');
export const API_SERVER = '/etc/kubernetes/pki/apiserver.crt';

type Files = Map<string, Buffer>;

export const onDay = (day: number) => vi.setSystemTime(START + day * DAY);
export const dayOf = (files: Files, path = API_SERVER) =>
  Math.round((readCertificate(String(files.get(path))).notBefore - START) / DAY) || 0;
export const specOf = (pki = '', more = '') =>
  unprotectedFile(`nodes: [{name: cp1, addresses: [10.0.0.11]}]\npki: {algorithm: ECDSA-P256${pki}}\n${more}`);
export const renewalOf = (name: string, within?: number): RenderDirectoryOptions => ({
  renewBefore: 0,
  renewal: { paths: new Set([`nodes/cp1/${name}`]), named: false, within, keepKeys: false },
});

/** The files that a command in this directory would install on a node with these files. */
export async function desired(
  dir: string,
  onNode: Files = new Map(),
  rendering: RenderDirectoryOptions = {},
  more = {},
) {
  const workspace = workspaceFor({ dir });
  const config = await loadChecked(workspace, {});
  const renderWith = (known: RenderDirectoryOptions) =>
    renderClusterDirectory(workspace, config, { ...rendering, ...known });
  const rendered = await renderWith({});

  const read = vi.fn(async (paths: readonly string[]) => new Map([...onNode].filter(([path]) => paths.includes(path))));
  const node = { name: 'cp1', agent: { node: 'cp1', read }, fileSet: rendered.fileSets[0] } as unknown as ManagedNode;
  const connections = { controlPlane: [node], workers: [] } as unknown as Connections;
  const opened = { workspace, config, cluster: config.cluster, rendered, connections, renderWith };

  const warnings: string[] = [];
  const warn = (text: string, hint = '') => void warnings.push(`${text}\n${hint}`);
  const installed = await readInstalledCertificates([node], rendered.identities);
  const request = { workspace, config, rendering, ...more };
  const compared = await withInstalledCertificates({ warn }, opened, { installed } as never, request as never);
  const kept = 'frozen' in more ? await withNewerCertificates(compared) : compared;
  const files: Files = new Map(kept.connections.controlPlane[0]?.fileSet.files.map((it) => [it.path, it.content]));
  return { files, warnings: warnings.join('\n'), reads: read.mock.calls.length };
}
