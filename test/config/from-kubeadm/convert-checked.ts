import { convertKubeadm, type KubeadmConversion, type KubeadmInput } from '../../../src/config/from-kubeadm/convert.ts';
import { atSource, clusterFileError } from '../../../src/config/load.ts';
import { uniqueDiagnostics } from '../../../src/util/errors.ts';
import { clusterFaults } from '../../support/spec.ts';

/** Converts like `init --from-kubeadm`, without the checks of the rendered files. Throws one error with all diagnostics. */
export function convertChecked(input: KubeadmInput): KubeadmConversion {
  const conversion = convertKubeadm(input);
  const found = clusterFaults(conversion.text, { sets: input.sets ?? [] });
  const diagnostics = [
    ...conversion.diagnostics,
    ...found.map((diagnostic) => atSource(diagnostic, 'cluster.yaml', conversion.tree)),
  ];
  const errors = uniqueDiagnostics(diagnostics).filter(({ severity }) => severity === 'error');
  if (errors.length) throw clusterFileError(input.file, errors);
  return conversion;
}
