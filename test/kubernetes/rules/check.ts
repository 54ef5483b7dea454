import type { Component } from '../../../src/kubernetes/component.ts';
import { FLAG_RULES } from '../../../src/kubernetes/rules/index.ts';
import { checkFlagRules } from '../../../src/kubernetes/rules/rule.ts';
import { type Known, type KnownFile, ruleSettingsOf } from '../../../src/kubernetes/rules/settings.ts';

/** Settings of a process of which little else is known. */
export const settingsWith = (known: Partial<Known> & Pick<Known, 'minor' | 'flags'>) =>
  ruleSettingsOf({
    file: () => undefined,
    isMissing: () => false,
    gate: () => false,
    config: {},
    controlPlane: 1,
    isEtcdLocal: true,
    ...known,
  });

interface Options {
  readonly minor?: number;
  readonly files?: Readonly<Record<string, KnownFile>>;
  /** The enabled feature gates. */
  readonly gates?: readonly string[];
}

/** What a component reports about its flags when it starts. Without `minor`, the newest versions are used. */
export function findings(
  component: Component,
  flags: ReadonlyMap<string, readonly string[]>,
  { minor = component === 'etcd' ? 6 : 36, files = {}, gates = [] }: Options = {},
) {
  const settings = settingsWith({
    minor,
    flags,
    file: (path) => files[path],
    gate: (gate) => gates.includes(gate),
  });
  // the cases contain only the flags that they are about
  return checkFlagRules(FLAG_RULES[component], settings).filter(({ message }) => !/^--\S+ is missing: /.test(message));
}

/** The errors for `--flag=value` words. */
export function check(component: Component, words: string, options?: Options): readonly string[] {
  const flags = new Map<string, string[]>();
  for (const word of words.split(' ').filter(Boolean)) {
    const [, name = '', value = 'true'] = /^--([^=]+)(?:=(.*))?$/s.exec(word) ?? [];
    flags.set(name, [...(flags.get(name) ?? []), value]);
  }
  return errorsOf(component, flags, options);
}

/** The same for all flags of a process. */
export function errorsOf(...given: Parameters<typeof findings>): readonly string[] {
  return findings(...given).flatMap(({ severity, message, dependsOnNode }) =>
    dependsOnNode || severity === 'error' ? message : [],
  );
}
