import { stringify } from 'yaml';
import { checkPod, type PodTarget } from '../../src/render/static-pods/check-pod.ts';
import { readPods } from '../../src/render/static-pods/read-pods.ts';
import type { StaticPod } from '../../src/render/static-pods/static-pod.ts';
import { validatePod } from '../../src/render/static-pods/validate-pod.ts';
import { type Diagnostic, describeDiagnostic } from '../../src/util/errors.ts';
import { emitYaml } from '../../src/util/yaml-emit.ts';

export const WHERE: PodTarget = { via: 'file', node: 'node01', minor: 36 };

/** `error pod.yaml:1:2: path: message; hint`, without the place where `short`. */
export function lines(diagnostics: readonly Diagnostic[]): readonly string[] {
  return diagnostics.map((diagnostic) => `${diagnostic.severity} ${describeDiagnostic(diagnostic)}`);
}

export function short(diagnostics: readonly Diagnostic[]): readonly string[] {
  return lines(diagnostics).map((line) => line.replace(/pod\.yaml:\d+:\d+: /, ''));
}

export function read(text: string) {
  return readPods({ file: 'pod.yaml', text });
}

/** The manifest as it lies on a node, but for its digests. */
export function emitPod(pod: StaticPod): string {
  return emitYaml(pod.manifest);
}

/** A pod `web` with `spec` laid over one container. */
export function manifest(spec: object = {}, metadata: object = {}): object {
  return {
    apiVersion: 'v1',
    kind: 'Pod',
    metadata: { name: 'web', ...metadata },
    spec: { containers: [container()], ...spec },
  };
}

export function container(more: object = {}): object {
  return { name: 'c', image: 'nginx:1.29', ...more };
}

export function podOf(object: object): StaticPod {
  const { pods, diagnostics } = read(stringify(object));
  const [pod] = pods;
  if (!pod || pods.length > 1) throw new Error(`${pods.length} pods: ${lines(diagnostics).join('\n')}`);
  return pod;
}

/** The errors and warnings for an object that is declared as a static pod of one node, each as a short text. */
export function told(object: object, where: Partial<PodTarget> = {}): readonly string[] {
  const { pods, diagnostics } = read(stringify(object));
  return short([...diagnostics, ...pods.flatMap((pod) => checkAll(pod, { ...WHERE, ...where }))]);
}

export const checkAll = (pod: StaticPod, where = WHERE) => [
  ...checkPod(pod, where),
  ...validatePod(pod.tree, where.minor),
];
