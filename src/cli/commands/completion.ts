import type { Command } from 'commander';
import { profileNames } from '../../config/profiles/find.ts';
import { TEMPLATE_NAMES } from '../../render/template/template.ts';
import { type CommonOptions, pathOf } from '../command-parts.ts';
import { processIo } from '../io.ts';
import { program } from '../program.ts';
import { workspaceFor } from '../workspace.ts';

/** The scripts get the words from `bootstrap __complete`. If it prints none, the shell suggests files. */
const SCRIPTS: Readonly<Record<string, string>> = {
  bash: `# bash completion for bootstrap
# shellcheck shell=bash
_bootstrap() {
  local word
  COMPREPLY=()
  while IFS=$'\\t' read -r word _; do COMPREPLY+=("$word"); done \\
    < <("\${COMP_WORDS[0]}" __complete -- "\${COMP_WORDS[@]:1:COMP_CWORD}" 2>/dev/null)
}
complete -o default -F _bootstrap bootstrap bootstrap-kubernetes`,
  zsh: `#compdef bootstrap bootstrap-kubernetes
_bootstrap() {
  local -a list
  list=(\${(f)"$($words[1] __complete -- "\${(@)words[2,CURRENT]}" 2>/dev/null | tr '\\t' ':')"})
  if (( $#list )); then _describe 'bootstrap' list; else _files; fi
}
if [ "$funcstack[1]" = "_bootstrap" ]; then _bootstrap; else compdef _bootstrap bootstrap bootstrap-kubernetes; fi`,
  fish: `# fish completion for bootstrap
function __bootstrap_complete
  set -l typed (commandline -ct)
  set -l list (bootstrap __complete -- (commandline -opc)[2..] "$typed" 2>/dev/null)
  if set -q list[1]
    printf '%s\\n' $list
  else
    __fish_complete_path "$typed"
  end
end
complete -c bootstrap -f -a '(__bootstrap_complete)'
complete -c bootstrap-kubernetes -w bootstrap`,
};

/** `completion SHELL`: prints a script for the shell. */
export function completion(options: CommonOptions, shell = ''): number {
  processIo(options).out(SCRIPTS[shell] ?? '');
  return 0;
}

/** `__complete`: prints the words that may follow on a command line, with descriptions. The last word is incomplete. */
export function complete(options: CommonOptions, ...line: readonly string[]): number {
  // `line` is the command line without the program's name
  const [typed = '', previous = ''] = line.toReversed();
  let command = program(() => undefined);
  for (const word of line.slice(0, -1)) command = command.commands.find((each) => each.name() === word) ?? command;

  const found = wordsAfter(previous, command).filter((word) => word.startsWith(typed));
  if (found.length) processIo(options).out(found.join('\n'));
  return 0;
}

function wordsAfter(previous: string, command: Command): readonly string[] {
  const help = command.createHelp();
  const flags = [...help.visibleOptions(command), ...help.visibleGlobalOptions(command)];

  const optionAwaitingValue = flags.find((flag) => flag.required && [flag.short, flag.long].includes(previous));
  if (optionAwaitingValue?.long === '--profile') return profiles();
  if (optionAwaitingValue) return optionAwaitingValue.argChoices ?? [];

  return [
    ...help.visibleCommands(command).map((each) => `${each.name()}\t${each.description().split('\n')[0]}`),
    ...command.registeredArguments.flatMap(({ argChoices = [] }) => argChoices),
    ...namesFor(command),
    ...flags.map(({ long, description }) => `${long}\t${description}`),
  ];
}

/** Arguments that are not fixed choices of the command. */
function namesFor(command: Command): readonly string[] {
  if (pathOf(command) === 'bootstrap profiles show') return profiles();
  if (pathOf(command) === 'bootstrap templates show') return TEMPLATE_NAMES.map((name) => `${name}.hbs`);
  return [];
}

const profiles = () => profileNames(workspaceFor({}).profileFolders);
