import type { Cluster } from '../../config/cluster.ts';
import { withCompleteLists } from '../../config/merge/layers.ts';
import { withProtectionsOff } from '../../config/merge/protections.ts';
import { editorSchemaText } from '../../config/schema/editor-schema.ts';
import { withHiddenSecrets } from '../../config/secrets.ts';
import { toJson } from '../../config/tree.ts';
import { givenIdentity } from '../../directory/keys/unlock.ts';
import { loadChecked, withAddonWarnings } from '../../directory/load/check-cluster.ts';
import { load } from '../../directory/load/load-cluster.ts';
import { notChecked } from '../../render/render.ts';
import { BootstrapError, describeDiagnostic, EXIT_STATUS } from '../../util/errors.ts';
import { count } from '../../util/text.ts';
import type { CommonOptions } from '../command-parts.ts';
import { processIo } from '../io.ts';
import { diagnosticData, machinesIn, placeData, reportDiagnostics } from '../output/format.ts';
import { workspaceFor } from '../workspace.ts';

/** `config validate`: finds all errors that can be found without keys or nodes. */
export async function validate(options: CommonOptions): Promise<number> {
  const io = processIo(options);
  // validation never prompts for a passphrase, so it decrypts the user's files only if an age identity is given
  const workspace = { ...workspaceFor(options), decryptsSources: () => givenIdentity() !== undefined };
  const found = await loadChecked(workspace, options, undefined, 'validate')
    .then(withAddonWarnings)
    .catch((error: unknown) => {
      // with `-o json`, the errors in the file are the result
      if (io.isData && error instanceof BootstrapError && error.diagnostics.length) return error;
      throw error;
    });
  if (found instanceof BootstrapError) {
    io.result({ valid: false, faults: found.diagnostics.map(diagnosticData), notChecked: [] }, () => '');
    return EXIT_STATUS[found.code];
  }

  const unchecked = notChecked(found.cluster, found.context);
  if (!io.isData) {
    reportDiagnostics(found.warnings, io);
    for (const each of unchecked) io.note(`${io.color.dim('not checked:')} ${describeDiagnostic(each)}`);
  }

  const data = {
    valid: true,
    faults: found.warnings.map(diagnosticData),
    notChecked: unchecked.map(({ message, at }) => ({ message, ...(at && placeData(at)) })),
  };
  io.result(data, () => `${workspace.show(workspace.clusterFile)} is valid: ${describe(found.cluster)}`);
  return 0;
}

function describe({ controlPlaneNodes: nodes, workers, version, profiles }: Cluster): string {
  const machines = workers.length ? machinesIn(nodes.length, workers.length) : count(nodes.length, 'node');
  const parts = [machines, `Kubernetes ${version.text}`];
  if (profiles.length) parts.push(profiles.join(' + '));
  return parts.join(', ');
}

/** `config show`: prints the cluster merged with profiles, options and defaults, as a cluster file. */
export function showConfig(options: CommonOptions): number {
  const io = processIo({ ...options, output: options.output === 'json' ? 'json' : 'yaml' });
  const { cluster, warnings } = load(workspaceFor(options), options);
  reportDiagnostics(warnings, io);

  const spec = withCompleteLists(withHiddenSecrets(withProtectionsOff(cluster), cluster));
  const data = {
    apiVersion: cluster.apiVersion,
    kind: 'Cluster',
    metadata: { name: cluster.name },
    spec: toJson(spec),
  };
  io.result(data, () => '');
  return 0;
}

/** `config schema`: prints the JSON schema of the cluster file, for editors. */
export function schema(options: CommonOptions): number {
  processIo(options).out(editorSchemaText());
  return 0;
}
