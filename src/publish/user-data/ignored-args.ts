import { gunzipSync } from 'node:zlib';
import { asList, asText, at, type Tree } from '../../config/tree.ts';
import { findIgnoredArgs } from '../../kubernetes/kubelet/kubelet-unit.ts';
import { warningFrom } from '../../kubernetes/problem.ts';
import type { Diagnostic } from '../../util/errors.ts';

/**
 * Reports kubelet flags that a merged script or cloud-config sets in kubeadm's variables.
 * @param config the parsed text, if it is a cloud-config
 */
export function checkKubeletVariables(file: string, text: string, config?: Tree): readonly Diagnostic[] {
  // the user's own drop-in can pass a variable to the kubelet, but ours overrides the command in kubeadm's
  const commands = text.includes('10-kubeadm.conf') ? '' : (text.match(/ExecStart=(?:\\\n|.)*/g) ?? []).join(' ');
  const diagnostics = findIgnoredArgs(text, commands).map(({ line, column, problem }) =>
    warningFrom({ path: '', origin: { kind: 'file', place: { file, line, column } } }, problem),
  );

  for (const entry of asList(at(config, ['write_files']))) {
    for (const { problem } of findIgnoredArgs(decodedContent(entry), commands))
      diagnostics.push(warningFrom(entry, problem));
  }
  return diagnostics;
}

/** '' unless the content is validly encoded (cloudinit/config/cc_write_files.py). */
function decodedContent(entry: Tree): string {
  const encoding = asText(at(entry, ['encoding'])) ?? '';
  if (!/b(?:ase)?64/i.test(encoding)) return '';

  const bytes = Buffer.from(asText(at(entry, ['content'])) ?? '', 'base64');
  try {
    return String(/^gz/i.test(encoding) ? gunzipSync(bytes, { maxOutputLength: 1 << 20 }) : bytes);
  } catch {
    return '';
  }
}
