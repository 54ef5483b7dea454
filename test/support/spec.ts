import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import type { Cluster } from '../../src/config/cluster.ts';
import { inspectCluster, type LoadOptions, loadCluster } from '../../src/config/load.ts';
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
