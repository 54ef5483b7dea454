import { type Command, Help, type Option } from 'commander';
import type { OptionTable } from './option-table.ts';
import { APPLYING, clusterOptions, DIRECTORY } from './shared-options.ts';

const ROLLOUT_HEADING = 'Rollout:';
const COMMON_HEADING = 'Cluster file and output:';

/** A list with more options is split into groups. */
const MAX_UNGROUPED = 12;

const isIn = (table: OptionTable, { long = '' }: Option): boolean =>
  Object.keys(table).some((flags) => flags.split(' ').includes(long));

/** In long lists of a command and its subcommands, gives the options that many commands share their own headings. */
export function groupSharedOptions(command: Command): void {
  for (const below of command.commands) groupSharedOptions(below);
  if (command.options.length <= MAX_UNGROUPED) return;

  const common = { ...DIRECTORY, ...clusterOptions(command.name()) };
  // `plan` and `reset` also have options such as --bundle or --force, but no rollout
  const hasRollout = command.options.some(({ long }) => long === '--gate');
  for (const option of command.options) {
    if (isIn(common, option)) option.helpGroup(COMMON_HEADING);
    else if (hasRollout && isIn(APPLYING, option)) option.helpGroup(ROLLOUT_HEADING);
  }
}

/** Commander's groups, with a command's own options before the shared ones. */
export const ownGroupsFirst: Help['groupItems'] = (all, visible, headingOf) => {
  const rank = (heading: string) => [ROLLOUT_HEADING, COMMON_HEADING].indexOf(heading);
  const groups = [...new Help().groupItems(all, visible, headingOf)];
  return new Map(groups.sort(([a], [b]) => rank(a) - rank(b)));
};
