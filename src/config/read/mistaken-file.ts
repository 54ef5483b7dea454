import { basename, dirname, join } from 'node:path';
import { type Diagnostic, errorAt } from '../../util/errors.ts';
import { shellQuoted } from '../../util/posix-quote.ts';
import { asText, at, type Tree } from '../tree.ts';

/**
 * Detects other kinds of documents in place of a cluster file and suggests the command for them. Undefined for a cluster file or
 * an unknown kind.
 * @param shown the file's name in messages
 */
export function wrongFileKind(documents: readonly Tree[], shown: string): Diagnostic | undefined {
  const document = documents.find((each) => asText(at(each, ['kind'])) !== undefined);
  const [apiVersion, kind] = ['apiVersion', 'kind'].map((field) => asText(at(document, [field])));
  if (!document || !apiVersion || !kind || apiVersion.startsWith('bootstrap/')) return undefined;

  const isKubeadm = documents.some((each) => asText(at(each, ['apiVersion']))?.startsWith('kubeadm.k8s.io/'));
  const name = isKubeadm ? 'kubeadm' : kind.toLowerCase().replace(/[^a-z]/g, '');
  // a file named cluster.yaml must be moved first, because the new cluster file gets this name
  const mustBeRenamed = basename(shown) === 'cluster.yaml';
  const file = shellQuoted(mustBeRenamed ? join(dirname(shown), `${name}.yaml`) : shown);
  const move = `mv ${shellQuoted(shown)} ${file}`;

  if (isKubeadm) {
    const command = `bootstrap init --from-kubeadm ${file}`;
    const commands = mustBeRenamed ? `${move} && ${command}` : command;
    const hint = `\`${commands}\` converts it to a cluster file`;
    return errorAt(document, 'is a kubeadm configuration, not a cluster file', hint);
  }

  const hasPods = [['spec', 'containers'], ['spec', 'template'], ['template']].some((path) => at(document, path));
  const howToUse = hasPods ? `\`bootstrap pods add ${file}\` installs it` : `\`kubectl apply -f ${file}\` applies it`;
  const hint = mustBeRenamed
    ? `\`${move}\` renames it and \`bootstrap init\` creates a cluster file; then ${howToUse}`
    : howToUse;
  return errorAt(document, `is a ${kind} of ${apiVersion}, not a cluster file`, hint);
}
