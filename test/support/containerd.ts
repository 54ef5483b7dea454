import { printing, recorded, replay } from '../recorded/recorded.ts';

type Version = '1.6.20' | '1.7.24' | '2.1.9';

/** Copies the values of a configuration file into the defaults on standard input. Version 2 of the file has one plugin for the CRI. */
const MERGE = String.raw`
  /^ *\[/ { table = $0; gsub(/[][ "\047]/, "", table); sub(/grpc.v1.cri|cri.v1.(runtime|images)/, "cri", table) }
  FILENAME != "-" { if ($2 == "=") set[table, $1] = substr($0, index($0, "=")); next }
  FNR == 1 { table = "" }
  $1 != "version" && (table, $1) in set { sub(/=.*/, set[table, $1]) }
  { print }`;

/**
 * A stand-in for Debian's containerd. It prints the recorded defaults, with the values that the configuration file sets.
 * @param situation a recording that `config dump` prints instead
 */
export function fakeContainerd(version: Version, situation?: string): string {
  const program = `containerd-${version}`;
  // containerd 1 leaves out the settings of disabled plugins
  const withoutCri = version.startsWith('1.')
    ? `! grep -q '^disabled_plugins.*cri' "$2" || ${replay(program, 'CRI disabled')}`
    : '';
  return `#!/bin/sh
[ "$1" != --version ] || ${replay(program, 'version')}
defaults() { ${printing(recorded(program, 'default').stdout)}; }
[ "$1" = --config ] || { defaults; exit; }
${situation === undefined ? withoutCri : replay(program, situation)}
defaults | awk '${MERGE}' "$2" -
`;
}
