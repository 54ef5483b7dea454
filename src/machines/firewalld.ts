import { runScript, type ScriptOptions } from './node-script.ts';
import type { Transport } from './transport.ts';

/** The firewalld of a node (`templates/node/firewalld.sh`). Pass the result of `openFirewalldArguments` as `rules`. Throws BootstrapError. */
export interface Firewalld {
  /** The rules that it lacks now, or would lack after a reboot; none if it does not run. */
  missing(rules: readonly string[]): Promise<readonly string[]>;
  open(rules: readonly string[]): Promise<unknown>;
}

export function openFirewalld(transport: Transport, options: ScriptOptions): Firewalld {
  const call = (verb: 'look' | 'open', args: readonly string[]) =>
    runScript(transport, options, { name: 'firewalld.sh', verb, args, seconds: 120 });
  return {
    async missing(rules) {
      const missing = (await call('look', rules)).get('missing')?.flat() ?? [];
      return [...new Set(rules)].filter((rule) => missing.includes(rule));
    },
    open: (rules) => call('open', rules),
  };
}
