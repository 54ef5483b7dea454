import { childPath } from '../../config/tree.ts';
import { lastFlag } from '../../kubernetes/flags/command-line.ts';
import type { FieldDiagnostic } from '../../kubernetes/kubelet/kubelet-config.ts';
import { readDocument } from '../../kubernetes/rules/documents.ts';
import { type Diagnostic, warningAt } from '../../util/errors.ts';
import { isMap, type JsonMap } from '../../util/json.ts';
import { asUnsafe } from '../../util/unsafe-setting.ts';
import type { NodeInput } from '../context.ts';
import type { DraftKubelet } from '../draft-node.ts';
import { mergePatch } from '../manifests/patch.ts';
import { isWithin } from '../view/common.ts';
import { findKubeletProblems, type KnownFiles } from './rules.ts';

type UserFile = NodeInput['node']['files'][number];

const HEAD = '`apiVersion: kubelet.config.k8s.io/v1beta1` and `kind: KubeletConfiguration`';

/**
 * Checks the files in the kubelet's `--config-dir`, which override its configuration (cmd/kubelet/app/server.go,
 * mergeKubeletConfigurations). A wrong one is reported as an unsafe setting, which a cluster can accept in spec.exceptions.
 */
export function checkKubeletDropIns(input: NodeInput, kubelet: DraftKubelet, known: KnownFiles): readonly Diagnostic[] {
  const directory = lastFlag(kubelet.flags, 'config-dir')?.value?.replace(/\/+$/, '');
  if (!directory) return [];

  const files = input.node.files.filter(({ path, isLocked }) => !isLocked && isWithin(path, directory));
  const problems: Diagnostic[] = [];
  const dropIns: DropIn[] = [];
  for (const file of files.toSorted((a, b) => (a.path < b.path ? -1 : 1))) {
    const { path, content, at } = file;
    const config = readDocument(content.toString());
    const isConfig = isMap(config) && config['kind'] === 'KubeletConfiguration' && config['apiVersion'];
    const isRead = path.endsWith('.conf');

    const report = (message: string, hint: string) =>
      problems.push(asUnsafe('kubelet-drop-in', path, warningAt(at, message, hint)));
    if (isConfig && isRead) dropIns.push({ file, config });
    else if (isConfig) report(`the kubelet skips ${path}`, 'end its name in .conf');
    else if (isRead) report(`the kubelet does not start with ${path}`, `write YAML that begins with ${HEAD}`);
  }
  return [...problems, ...checkMerged(input, kubelet, known, dropIns)];
}

interface DropIn {
  readonly file: UserFile;
  readonly config: JsonMap;
}

/** Applies the rules for `spec.kubelet.config` to the merged configuration. Each finding is reported at the file that has added it. */
function checkMerged(input: NodeInput, kubelet: DraftKubelet, known: KnownFiles, dropIns: readonly DropIn[]) {
  if (!dropIns.length) return [];

  const fields = new Map<string, string>();
  const withField = ({ path, ...finding }: FieldDiagnostic): Diagnostic => {
    const field = path.reduce<string>(childPath, '');
    const message = `${field}: ${finding.message}`;
    fields.set(message, field);
    return { ...finding, message };
  };
  const findingsOf = (config: JsonMap) => findKubeletProblems(input, { ...kubelet, config }, known, withField);

  let merged = kubelet.config;
  let findings = findingsOf(merged);
  // the first file after which each finding appears. Undefined: the finding exists without any of them, and is reported
  // elsewhere
  const addedBy = new Map<string, UserFile | undefined>(findings.map(({ message }) => [message, undefined]));
  for (const { file, config } of dropIns) {
    merged = input.catalogue.canonicalKubeletConfig(mergePatch(merged, config)) as JsonMap;
    findings = findingsOf(merged);
    for (const { message } of findings) addedBy.getOrInsert(message, file);
  }

  return findings.flatMap(({ severity, message, hint }) => {
    const file = addedBy.get(message);
    if (!file) return [];
    const finding = warningAt(file.at, `${file.path}: ${message}`, hint);
    const setting = `${file.path}: ${fields.get(message) ?? ''}`;
    return severity === 'error' ? asUnsafe('kubelet-drop-in', setting, finding) : finding;
  });
}
