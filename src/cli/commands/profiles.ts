import { readProfile, resolveProfiles } from '../../config/merge/profiles.ts';
import { findProfile, profileNames } from '../../config/profiles/find.ts';
import { type DeclaredValue, listValues } from '../../config/profiles/list-values.ts';
import { toJson } from '../../config/tree.ts';
import { checkProfileNames, type Workspace } from '../../directory/workspace.ts';
import { asWarnings } from '../../render/context.ts';
import { BootstrapError, errorAt } from '../../util/errors.ts';
import type { Json } from '../../util/json.ts';
import { oneLine } from '../../util/text.ts';
import type { CommonOptions } from '../command-parts.ts';
import { processIo } from '../io.ts';
import { diagnosticData, reportDiagnostics, table } from '../output/format.ts';
import { workspaceFor } from '../workspace.ts';

/** `profiles list`: lists name, description and file. A profile with errors does not hide the others. */
export function listProfiles(options: CommonOptions): number {
  const io = processIo(options);
  const workspace = workspaceFor(options);
  const listed = profileNames(workspace.profileFolders).map((name) => describeProfile(name, workspace));
  const data = listed.map(({ diagnostics, ...profile }) => ({
    ...profile,
    ...(diagnostics.length > 0 && { faults: diagnostics.map(diagnosticData) }),
  }));

  const warnings = listed.flatMap(({ diagnostics }) =>
    diagnostics.map((diagnostic) => ({ ...diagnostic, severity: 'warning' as const })),
  );
  reportDiagnostics(warnings, io);
  const rows = listed.map(({ name, description, file }) => [name, description, file]);
  io.result(data, () => table(['NAME', 'DESCRIPTION', 'FILE'], rows));
  return 0;
}

function describeProfile(name: string, workspace: Workspace) {
  try {
    const { description, file } = readProfile(findProfile({ name }, workspace), workspace);
    return { name, description, file, diagnostics: [] };
  } catch (error) {
    if (!(error instanceof BootstrapError)) throw error;
    const diagnostics = error.diagnostics.length ? error.diagnostics : [errorAt(undefined, error.message)];
    return { name, description: '(invalid)', file: '', diagnostics };
  }
}

/** `profiles show NAME`: prints the file and its values, or their data. */
export function showProfile(options: CommonOptions, name = ''): number {
  const workspace = workspaceFor(options);
  checkProfileNames([name], workspace);
  const profile = readProfile(findProfile({ name }, workspace), workspace);
  const io = processIo(options);

  const { profiles, diagnostics } = resolveProfiles([{ name }], workspace);
  reportDiagnostics(asWarnings(diagnostics), io);
  // the profile and those that it extends; only the profile itself if they cannot be resolved
  const chain = diagnostics.length ? [profile] : profiles;
  const values = listValues(chain);

  const data: Json = {
    name: profile.name,
    description: profile.description,
    extends: profile.extends.map((base) => base.name),
    requires: profile.requires as Json,
    spec: toJson(profile.writtenSpec),
    values,
  };
  const hasSchema = chain.some(({ schema }) => schema);
  io.result(data, () => [profile.text.trimEnd(), ...(hasSchema ? valueComments(values) : [])].join('\n'));
  return 0;
}

/** A table of the values that a profile accepts. It is written as YAML comments, so that the output is still a valid profile. */
function valueComments(values: readonly DeclaredValue[]): readonly string[] {
  const rows = values.map((value) => {
    const withoutDefault = value.required ? 'required' : '-';
    const type = value.allowed?.map((each) => JSON.stringify(each)) ?? value.types;
    const fallback = value.default === undefined ? withoutDefault : JSON.stringify(value.default);
    return [value.name, type.join('|') || 'any', fallback, value.description].map((text) => oneLine(text, 500));
  });
  const lines = table(['VALUE', 'TYPE', 'DEFAULT', 'DESCRIPTION'], rows).split('\n');
  return ['', '# Set these in spec.values of the cluster file:', ...lines.map((line) => `# ${line}`)];
}
