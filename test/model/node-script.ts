import { type Machine, STATE } from './machines.ts';

// What `NAME.script` of the recipes does for certificates, without the hundred processes that each of its verbs starts.

function bodyOf(script: string, name: string): string {
  const body = new RegExp(`^${name}\\(\\) \\{.*\\n((?:.*\\n)*?)\\}`, 'm').exec(script)?.[1];
  if (body === undefined) throw new Error(`the script of the recipes has no function ${name}`);
  return body;
}

const printFile = (path: string, text: string) => [`file ${btoa(text)} ${path}`];

/** The functions that `do_report` calls for lists of paths. */
const PRINTERS: Readonly<Record<string, (path: string, text: string) => readonly string[]>> = {
  print_file: printFile,
  print_certificate(path, text) {
    if (path.endsWith('/admin.conf')) return [`admin ${/client-certificate-data: "?([\w+/=]*)/.exec(text)?.[1]}`];
    return /\/pki\/.*\.crt$/.test(path) ? printFile(path, text) : [];
  },
};

/** The output of the verb `report`, for the paths that this script lists. */
export function reportOf(machine: Machine, script: string, clock: number): readonly string[] {
  const lines = machine.size ? ['pod 0-0'] : [];
  if (bodyOf(script, 'do_report').includes('echo "clock ')) lines.push(`clock ${Math.floor(clock / 1000)}`);
  for (const [, list = '', printer = ''] of bodyOf(script, 'do_report').matchAll(/^ {2}(each_\w+) (\w+)/gm)) {
    const print = PRINTERS[printer];
    if (!print) throw new Error(`the model does not know ${printer} of the recipes' script`);

    for (const [, path = ''] of bodyOf(script, list).matchAll(/^ {2}"\$1" '?([^\s']+)/gm)) {
      const text = machine.get(path);
      if (text) lines.push(...print(path, text));
    }
  }
  return lines;
}

/** The verbs `prepare` and `modes` extend the node's list of generations. */
export function recordGenerations(machine: Machine, script: string): void {
  const generations = /^generations='([^']+)'/m.exec(script)?.[1];
  const [lastId = ''] = machine.get(`${STATE}/generations`)?.trimEnd().split('\n').at(-1)?.split('\t') ?? [];
  if (generations?.includes(lastId)) machine.set(`${STATE}/generations`, `${generations}\n`);
}
