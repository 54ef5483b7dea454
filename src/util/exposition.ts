/** Writes metrics in the text exposition format of Prometheus. */

export interface Sample {
  readonly labels: Readonly<Record<string, string>>;
  readonly value: number;
}

/** Formats a metric in the text format of Prometheus; '' if it has no values. Series must be unique. */
export function exposition(type: 'gauge' | 'counter', name: string, help: string, samples: readonly Sample[]): string {
  if (!samples.length) return '';
  const lines = samples.map(({ labels, value }) => `${name}${labelText(labels)} ${value}\n`);
  return `# HELP ${name} ${help}\n# TYPE ${name} ${type}\n${lines.join('')}`;
}

/** `{node="cp1"}`; '' without labels. */
function labelText(labels: Sample['labels']): string {
  const escaped = (text: string) => text.replace(/[\\"\n]/g, (char) => (char === '\n' ? '\\n' : `\\${char}`));
  const pairs = Object.entries(labels).map(([label, text]) => `${label}="${escaped(text)}"`);
  return pairs.length ? `{${pairs.join(',')}}` : '';
}

/** Merges samples with the same labels, because series must be unique. */
export function mergedSamples(samples: readonly Sample[], merge: (a: number, b: number) => number): readonly Sample[] {
  const found = new Map<string, Sample>();
  for (const { labels, value } of samples) {
    const key = JSON.stringify(labels);
    const before = found.get(key);
    found.set(key, { labels, value: before ? merge(before.value, value) : value });
  }
  return [...found.values()];
}

/** Times are in whole seconds since 1970. */
export const wholeSeconds = (milliseconds: number): number => Math.floor(milliseconds / 1000);
