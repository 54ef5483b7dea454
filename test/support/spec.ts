import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { parse } from 'yaml';
import type { Cluster } from '../../src/config/cluster.ts';
import { type Edit, withEdits } from '../../src/config/edit/edit-lists.ts';
import { inspectCluster, type LoadOptions, loadCluster } from '../../src/config/load.ts';
import { UNSTATED_VERSION } from '../../src/kubernetes/versions/version.ts';
import { BootstrapError, type Diagnostic, describeDiagnostic } from '../../src/util/errors.ts';

const root = fileURLToPath(new URL('../..', import.meta.url));

type Extra = Partial<Pick<LoadOptions, 'profiles' | 'sets' | 'profileFolders' | 'trusted'>>;

const options = (text: string, extra: Extra): LoadOptions => ({
  file: join(root, 'cluster.yaml'),
  shown: 'cluster.yaml',
  text,
  profileFolders: [{ path: join(root, 'profiles'), shown: 'profiles' }],
  ...extra,
});

/** Loads a cluster file with this text. */
export function clusterOf(text: string, extra: Extra = {}): Cluster {
  return loadCluster(options(text, extra)).cluster;
}

/** All diagnostics of a cluster file. */
export function clusterFaults(text: string, extra: Extra = {}): readonly Diagnostic[] {
  return inspectCluster(options(text, extra)).diagnostics;
}

/** The diagnostics of a cluster file as text, warnings with the prefix "warning". */
export function diagnosticsOf(text: string, extra: Extra = {}): readonly string[] {
  const show = (diagnostics: BootstrapError['diagnostics']) =>
    diagnostics.map((f) => (f.severity === 'warning' ? `warning: ${describeDiagnostic(f)}` : describeDiagnostic(f)));
  try {
    return show(loadCluster(options(text, extra)).warnings);
  } catch (error) {
    if (!(error instanceof BootstrapError)) throw error;
    return error.diagnostics.length ? show(error.diagnostics) : [error.message];
  }
}

/** A cluster file with this spec, which starts in line 4, indented by two columns. */
export const file = (spec: string): string =>
  `apiVersion: bootstrap/v1alpha1\nkind: Cluster\nspec:\n${spec.replace(/^\n/, '').replace(/^/gm, '  ')}\n`;

/** Adds the lines whose key the spec lacks. A final list of nodes stays last, because commands and tests append to it. */
function withLines(spec: string, lines: readonly string[]): string {
  const missing = lines.filter((line) => !new RegExp(`^${line.split(':')[0]}:`, 'm').test(spec));
  const start = spec.search(/^nodes:.*(\n([ -].*)?)*(?![\s\S])/m);
  if (start < 0) return [spec, ...missing].join('\n');
  return spec.slice(0, start) + [...missing, spec.slice(start)].join('\n');
}

/** Like `file`, but it can create a cluster, which gets all protections. */
export const newFile = (spec: string): string =>
  file(withLines(spec, [`kubernetesVersion: ${UNSTATED_VERSION}`])).replace('v1alpha1', 'v1beta1');

/** Like `newFile`, with only the protections that this spec sets. */
export function unprotectedFile(spec: string): string {
  const off = {
    etcd: { backup: null },
    networking: { networkPolicy: false, blockMetadata: false, firewallSources: null },
    pki: { extendOnNodes: false },
  };
  const blocks = Object.entries(off).map(([key, fields]) =>
    [`${key}:`, ...Object.entries(fields).map(([field, value]) => `  ${field}: ${value}`)].join('\n'),
  );
  const text = newFile(withLines(spec, ['podSecurity: null', 'encryption: null', ...blocks]));
  const stated = parse(text).spec;
  const edits = Object.entries(off).flatMap(([key, fields]) =>
    Object.entries(fields)
      .filter(([field]) => stated[key]?.[field] === undefined)
      .map(([field, value]): Edit => [['spec', key, field], value]),
  );
  return edits.length ? withEdits({ shown: 'cluster.yaml', text }, edits) : text;
}

/** A valid spec with three control-plane nodes. */
export const THREE = `controlPlaneEndpoint: api.example.com
nodes:
  - {name: cp1, addresses: [10.0.0.11]}
  - {name: cp2, addresses: [10.0.0.12]}
  - {name: cp3, addresses: [10.0.0.13]}`;

/** Lines of a spec with the API and the registry on loopback, where nothing responds, so that no check leaves this machine. */
export const ON_LOOPBACK = `controlPlaneEndpoint: localhost:1
imageRepository: localhost:1
apiServer: {bindPort: 1, extraArgs: {bind-address: 127.0.0.1}}`;
