import { asList, at, type Tree } from '../../config/tree.ts';
import { findIgnoredArgs } from '../../kubernetes/kubelet/kubelet-unit.ts';
import { warningFrom } from '../../kubernetes/problem.ts';
import type { Diagnostic } from '../../util/errors.ts';
import { decodedContent } from './merge/lines.ts';

/**
 * Warns about kubelet flags that a merged script or cloud-config sets in kubeadm's variables, such as KUBELET_EXTRA_ARGS, if
 * the kubelet's command does not use them.
 * @param config the parsed text, if it is a cloud-config
 */
export function checkKubeletVariables(file: string, text: string, config?: Tree): readonly Diagnostic[] {
  const commands = unitCommands(text);
  const diagnostics = findIgnoredArgs(text, commands).map(({ line, column, problem }) =>
    warningFrom({ path: '', origin: { kind: 'file', place: { file, line, column } } }, problem),
  );

  // the search above cannot see into files that are encoded as base64
  for (const entry of asList(at(config, ['write_files']))) {
    for (const { problem } of findIgnoredArgs(decodedContent(entry) ?? '', commands))
      diagnostics.push(warningFrom(entry, problem));
  }
  return diagnostics;
}

/**
 * The `ExecStart` commands in a text, with which the user's own drop-in can pass a variable to the kubelet. Empty if the text mentions
 * kubeadm's drop-in, because bootstrap's drop-in overrides that command.
 */
function unitCommands(text: string): string {
  if (text.includes('10-kubeadm.conf')) return '';

  const commands = text.match(/ExecStart=(?:\\\n|.)*/g) ?? [];
  return commands.join(' ');
}
