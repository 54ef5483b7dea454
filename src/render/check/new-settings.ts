import type { Component } from '../../kubernetes/component.ts';
import { readDocument } from '../../kubernetes/rules/documents.ts';
import type { Diagnostic } from '../../util/errors.ts';
import { type Json, sameJson } from '../../util/json.ts';
import { sha256 } from '../../util/sha256.ts';
import { KUBELET_DROP_IN, MANIFESTS } from '../layout.ts';
import type { FlagUse } from '../manifests/flag-use.ts';

/** Unsafe settings are rejected if they are new or changed. A cluster that already runs with one must stay manageable. */

/** The texts of the files that a node had before a change, by their paths. */
export type EarlierFiles = Parameters<NonNullable<Diagnostic['isInstalledBy']>>[0];

/**
 * Marks a warning about a flag as such a setting.
 * @param document the file that the flag names, if the warning is about its content
 */
export function errorIfNew(
  warning: Diagnostic,
  component: Component,
  { name, value }: FlagUse,
  document?: { readonly path: string; readonly data: Json | undefined },
): Diagnostic {
  const isInstalledBy = (read: EarlierFiles) => {
    const command = read(component === 'kubelet' ? KUBELET_DROP_IN : `${MANIFESTS}/${component}.yaml`) ?? '';
    if (!command.includes(`--${name}=${value}`)) return false;

    // nodes/ lacks a secret file
    const text = document && read(document.path);
    return text === undefined || sameJson(readDocument(text), document?.data);
  };
  return { ...warning, isInstalledBy };
}

const idOf = ({ message }: Diagnostic): string => sha256(message).slice(0, 16);

/** Identifies the findings with `isErrorIfNew`, whose messages may contain secrets. */
export const wrongSettingsIn = (diagnostics: readonly Diagnostic[]): readonly string[] =>
  [...new Set(diagnostics.filter(({ isErrorIfNew }) => isErrorIfNew).map(idOf))].sort();

/**
 * Turns the warnings about settings that the cluster did not have into errors.
 * @param wrongSettings the result of `wrongSettingsIn` for these nodes; undefined if it is unknown
 */
export function withNewSettingsAsErrors(
  diagnostics: readonly Diagnostic[],
  nodes: readonly EarlierFiles[],
  wrongSettings: readonly string[] | undefined,
): readonly Diagnostic[] {
  const isNew = (each: Diagnostic) =>
    each.isInstalledBy
      ? !nodes.some(each.isInstalledBy)
      : each.isErrorIfNew && wrongSettings?.includes(idOf(each)) === false;
  return diagnostics.map((each) => (isNew(each) ? { ...each, severity: 'error' } : each));
}
