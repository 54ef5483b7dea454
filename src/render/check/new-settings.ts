import type { Component } from '../../kubernetes/component.ts';
import { readDocument } from '../../kubernetes/rules/documents.ts';
import type { Diagnostic } from '../../util/errors.ts';
import { type Json, sameJson } from '../../util/json.ts';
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

/** Turns the warnings about unsafe settings that none of these nodes had into errors. */
export const withNewSettingsAsErrors = (
  diagnostics: readonly Diagnostic[],
  nodes: readonly EarlierFiles[],
): readonly Diagnostic[] =>
  diagnostics.map((each) =>
    each.isInstalledBy && !nodes.some(each.isInstalledBy) ? { ...each, severity: 'error' } : each,
  );
