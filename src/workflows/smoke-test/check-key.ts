/**
 * Identifies a check before and after a change, and in later runs. Keys are compared and stored as text, which other releases read
 * too, so these forms must not change.
 */
export type CheckKey =
  /** `w1 dns`. A later release may have stored a step that this one does not have. */
  | { readonly kind: 'step'; readonly node: string; readonly step: string }
  /** `endpoint`: the only step that runs on no node. */
  | { readonly kind: 'endpoint' }
  /** `w1 is down`: the node had failed before the change. */
  | { readonly kind: 'node-down'; readonly node: string }
  /** `stopped-pods,w1`: the restart of the node has stopped running pods. */
  | { readonly kind: 'stopped-pods'; readonly node: string }
  /** `unknown`: some reads have failed, so problems may have gone unnoticed. */
  | { readonly kind: 'failed-reads' }
  /** `component,w1,kubelet,`: a `Problem.key`, or any other text. `node` is '' if it names none. */
  | { readonly kind: 'problem'; readonly node: string; readonly text: string };

export function formatCheckKey(key: CheckKey): string {
  switch (key.kind) {
    case 'step':
      return `${key.node} ${key.step}`;
    case 'endpoint':
      return 'endpoint';
    case 'node-down':
      return `${key.node} is down`;
    case 'stopped-pods':
      return `stopped-pods,${key.node}`;
    case 'failed-reads':
      return 'unknown';
    case 'problem':
      return key.text;
  }
}

export function parseCheckKey(text: string): CheckKey {
  if (text === 'endpoint') return { kind: 'endpoint' };
  if (text === 'unknown') return { kind: 'failed-reads' };

  const match = /^([\w.-]+) (is down|[a-z-]+)$/.exec(text);
  if (match) {
    const [, node = '', rest = ''] = match;
    return rest === 'is down' ? { kind: 'node-down', node } : { kind: 'step', node, step: rest };
  }

  const [code, node = ''] = text.split(',');
  return code === 'stopped-pods' ? { kind: 'stopped-pods', node } : { kind: 'problem', node, text };
}

export const FAILED_READS_CHECK_KEY = formatCheckKey({ kind: 'failed-reads' });

/** The node that a check is about; '' for the control plane as a whole. */
export function nodeOfKey(text: string): string {
  const key = parseCheckKey(text);
  return 'node' in key ? key.node : '';
}

export const isCheckKeyForAnyNode = (text: string, nodes: readonly string[]): boolean =>
  nodes.some((node) => node.toLowerCase() === nodeOfKey(text).toLowerCase());

export function isKeyOfStep(text: string, step: string): boolean {
  const key = parseCheckKey(text);
  if (key.kind === 'endpoint') return step === 'endpoint';
  return key.kind === 'step' && key.step === step;
}

/** The nodes on which the steps among these checks have run. */
export function listNodesOfSteps(texts: readonly string[]): readonly string[] {
  const steps = texts.map(parseCheckKey).filter((key) => key.kind === 'step');
  return [...new Set(steps.map(({ node }) => node))];
}
