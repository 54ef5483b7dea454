import { type Command, Help, type HelpConfiguration, type Option } from 'commander';
import { pathOf } from './command-parts.ts';
import type { OptionTable } from './option-table.ts';
import { APPLYING, clusterOptions, DIRECTORY } from './shared-options.ts';

/** The layout of `--help` and `help --all`. */

const ROLLOUT_HEADING = 'Rollout:';
const COMMON_HEADING = 'Cluster file and output:';

/** A list with more options is split into groups. */
const MAX_UNGROUPED = 12;

const isIn = (table: OptionTable, { long = '' }: Option): boolean =>
  Object.keys(table).some((flags) => flags.split(' ').includes(long));

/** If a command has many options, moves the shared ones below their own headings. Does the same for all its subcommands. */
export function groupSharedOptions(command: Command): void {
  for (const below of command.commands) groupSharedOptions(below);
  if (command.options.length <= MAX_UNGROUPED) return;

  const common = { ...DIRECTORY, ...clusterOptions(command.name()) };
  // `plan` and `reset` also have options such as --bundle or --force, but no rollout
  const hasRollout = command.options.some(({ long }) => long === '--gate');
  for (const option of command.options.filter(({ helpGroupHeading }) => !helpGroupHeading)) {
    if (isIn(common, option)) option.helpGroup(COMMON_HEADING);
    else if (hasRollout && isIn(APPLYING, option)) option.helpGroup(ROLLOUT_HEADING);
  }
}

/** Commander's groups, with a command's own options before the shared ones. */
const ownGroupsFirst: Help['groupItems'] = (all, visible, headingOf) => {
  const rank = (heading: string) => [ROLLOUT_HEADING, COMMON_HEADING].indexOf(heading);
  const groups = [...new Help().groupItems(all, visible, headingOf)];
  return new Map(groups.sort(([a], [b]) => rank(a) - rank(b)));
};

/** `help --all`: describes every option, and lists subcommands instead of their groups. */
export const COMPLETE_HELP: HelpConfiguration = {
  showGlobalOptions: true,
  groupItems: ownGroupsFirst,
  visibleCommands: (command) =>
    new Help()
      .visibleCommands(command)
      .flatMap((each) => (each.commands.length ? each.commands.map((sub) => sub.helpGroup(each.helpGroup())) : each)),
  subcommandTerm: (command) => [pathOf(command).replace('bootstrap ', ''), ...command.aliases()].join('|'),
};

/** `--help`: lists rarely needed commands only by name, and so the rollout options of `init` and `pods`. */
export const SHORT_HELP: HelpConfiguration = {
  showGlobalOptions: true,
  groupItems: ownGroupsFirst,
  formatHelp(command, help) {
    if (!command.parent) return overview(command, help);

    const text = Help.prototype.formatHelp.call(help, command, help);
    return /^bootstrap (?:init|pods )/.test(pathOf(command)) ? withRolloutNames(text, command, help) : text;
  },
};

/** Replaces the descriptions of the options for rollouts by their names, at the end. */
function withRolloutNames(text: string, command: Command, help: Help): string {
  const rollout = command.options.filter(({ helpGroupHeading }) => helpGroupHeading === ROLLOUT_HEADING);
  if (!rollout.length) return text;

  const others = text.split('\n\n').filter((paragraph) => !paragraph.startsWith(ROLLOUT_HEADING));
  const names = help.boxWrap(rollout.map(({ long }) => long).join(', '), (help.helpWidth ?? 80) - 2);
  return `${others.join('\n\n')}\nRollout, as in \`bootstrap apply --help\`:\n${names.replace(/^/gm, '  ')}\n`;
}

const USES = `Examples:
  Generate a control plane from a profile, and install it over SSH:
    $ bootstrap init --profile ha
    $ bootstrap apply
  Generate cloud-init user-data that turns cloud machines into nodes:
    $ bootstrap user-data --provider aws
  Rotate the CAs, and regenerate the manifests, one phase at a time:
    $ bootstrap certs rotate-ca all --next-phase`;

const EVERYDAY: Readonly<Record<string, string>> = {
  init: 'create cluster.yaml, the keys, and the files of all nodes',
  render: 'regenerate the files in nodes/ after an edit',
  plan: 'show what `apply` would change and restart',
  apply: 'install the files over SSH, one node at a time',
  'user-data': 'generate user-data for cloud-init or Ignition',
  status: 'show the health of the cluster, and what to do about problems',
  certs: 'renew certificates, which expire after a year; rotate CAs',
  pods: 'run your own static pods, from a file or by URL',
  nodes: 'add, remove, replace or reboot nodes',
  upgrade: 'upgrade Kubernetes',
  rollback: 'return nodes to their previous files',
  explain: 'show where a field or flag gets its value',
};

function overview(root: Command, help: Help): string {
  const rows = (items: readonly (readonly [term: string, text: string])[]) => {
    const width = Math.max(...items.map(([term]) => term.length));
    return items.map(([term, text]) => help.formatItem(term, width, text, help)).join('\n');
  };

  const others = help.visibleCommands(root).filter((command) => !Object.hasOwn(EVERYDAY, command.name()));
  const groups = [...help.groupItems([], others, (command) => command.helpGroup())];
  const names = groups.map(([task, commands]) => [task, commands.map((each) => each.name()).join(', ')] as const);
  return [
    `Usage: ${help.commandUsage(root)}`,
    root.description(),
    USES,
    `Everyday commands:\n${rows(Object.entries(EVERYDAY))}`,
    `Other commands:\n${rows(names)}`,
    '`bootstrap COMMAND --help` describes a command. `bootstrap help --all` describes\nall of them, and the global options, such as --version.\n',
  ].join('\n\n');
}
