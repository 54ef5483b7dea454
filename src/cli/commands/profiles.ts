import { readProfile } from '../../config/merge/profiles.ts';
import { findProfile, profileNames } from '../../config/profiles/find.ts';
import { toJson } from '../../config/tree.ts';
import { checkProfileNames, type Workspace } from '../../operation/load-cluster.ts';
import { BootstrapError, errorAt } from '../../util/errors.ts';
import type { Json } from '../../util/json.ts';
import type { CommonOptions } from '../command-parts.ts';
import { processIo } from '../io.ts';
import { diagnosticData, reportDiagnostics, table } from '../output/format.ts';
import { workspace } from '../workspace.ts';

/** `profiles list`: lists name, description and file. A profile with errors does not hide the others. */
export function listProfiles(options: CommonOptions): number {
  const io = processIo(options);
  const space = workspace(options);
  const listed = profileNames(space.profileFolders).map((name) => describeProfile(name, space));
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

function describeProfile(name: string, space: Workspace) {
  try {
    const { description, file } = readProfile(findProfile({ name }, space));
    return { name, description, file, diagnostics: [] };
  } catch (error) {
    if (!(error instanceof BootstrapError)) throw error;
    const diagnostics = error.diagnostics.length ? error.diagnostics : [errorAt(undefined, error.message)];
    return { name, description: '(invalid)', file: '', diagnostics };
  }
}

/** `profiles show NAME`: prints the file, or its data. */
export function showProfile(options: CommonOptions, name = ''): number {
  const space = workspace(options);
  checkProfileNames([name], space);
  const profile = readProfile(findProfile({ name }, space));

  const data: Json = {
    name: profile.name,
    description: profile.description,
    extends: profile.extends.map((base) => base.name),
    requires: profile.requires as Json,
    spec: toJson(profile.writtenSpec),
  };
  processIo(options).result(data, () => profile.text.trimEnd());
  return 0;
}
