import { type Command, Help, type Option } from 'commander';
import { pathOf } from '../../src/cli/command-parts.ts';
import { commanderOptions } from '../../src/cli/option-table.ts';
import { program } from '../../src/cli/program.ts';
import { APPLYING, clusterOptions, DIRECTORY } from '../../src/cli/shared-options.ts';

const HEAD = `# All commands

<!-- Generated from src/cli/definitions. Do not edit: see CONTRIBUTING.md. -->

\`bootstrap help --all COMMAND\` prints the same texts. See also [output and exit statuses](commands.md), and the [global options](#global-options).`;

/** Options that are described once, by their headings. */
const SHARED = Object.entries({
  'Rollout options': commanderOptions(APPLYING),
  'Common options': commanderOptions({ ...DIRECTORY, ...clusterOptions('') }),
});

const help = new Help();

/** The commands that can be run, without groups such as `certs`. */
export const runnableBelow = (command: Command): readonly Command[] =>
  command.commands.length ? help.visibleCommands(command).flatMap(runnableBelow) : [command];

export function helpOf(command: Command): string {
  let text = '';
  command.configureOutput({ writeOut: (part) => (text += part), getOutHelpWidth: () => 80 }).outputHelp();
  return text;
}

const nameOf = (command: Command) => pathOf(command).replace('bootstrap ', '');
const link = (heading: string) => `[${heading}](#${heading.toLowerCase().replaceAll(' ', '-')})`;

/** Escapes the characters that Markdown would interpret outside of backticks. */
const escaped = (text: string) => text.replace(/`[^`]*`|[<*]/g, (found) => (found.length > 1 ? found : `\\${found}`));

const row = (term: string, text: string) => `| \`${term}\` | ${escaped(text).replaceAll('|', '\\|')} |`;
const optionRow = (option: Option) =>
  row(option.flags, `${help.optionDescription(option)}${option.mandatory ? ' (required)' : ''}`);

const table = (titles: string, rows: readonly string[]) =>
  rows.length ? [[`| ${titles} |`, '|---|---|', ...rows].join('\n')] : [];
const optionTable = (options: readonly Option[]) => table('Option | Meaning', options.map(optionRow));

/** A shared option with a different text counts as the command's own. */
const isAmong = (options: readonly Option[], option: Option) => options.map(optionRow).includes(optionRow(option));

/** For each long row of an option, the first command that has it. */
type Described = Map<string, string>;

/** A shorter text is quicker to read again than to look up. */
const LONG_TEXT = 85;

/** Refers to an earlier command instead of repeating a long text. */
function ownRow(command: Command, option: Option, described: Described): string {
  const text = optionRow(option);
  const first = described.get(text);
  if (first) return row(option.flags, `as for ${link(first)}`);
  if (option.description.length > LONG_TEXT) described.set(text, nameOf(command));
  return text;
}

function describeOptions(command: Command, described: Described): readonly string[] {
  const visible = command.options.filter(({ hidden }) => !hidden);
  const own = visible.filter((option) => !SHARED.some(([, shared]) => isAmong(shared, option)));
  const links = SHARED.flatMap(([heading, shared]) => {
    const flags = visible.filter((option) => isAmong(shared, option)).map(({ long }) => `\`${long}\``);
    if (!flags.length) return [];
    return `${link(heading)}: ${flags.length === shared.length ? 'all' : flags.join(', ')}.`;
  });
  const rows = own.map((option) => ownRow(command, option, described));
  return [...table('Option | Meaning', rows), links.join('\n')];
}

function describeCommand(command: Command, described: Described): readonly string[] {
  const summary = escaped(command.description()).replace(/^./, (first) => first.toUpperCase());
  const alias = command.alias() ? ` Alias: \`${command.alias()}\`.` : '';
  const [, examples] = helpOf(command).split('\nExamples:\n');
  const argumentRows = help.visibleArguments(command).map((each) => row(each.name(), help.argumentDescription(each)));
  return [
    `### ${nameOf(command)}`,
    `\`${nameOf(command)} ${command.usage()}\`: ${summary}.${alias}`,
    examples ? `\`\`\`sh\n${examples.replace(/^ {2}[$ ] /gm, '')}\`\`\`` : '',
    ...table('Argument | Meaning', argumentRows),
    ...describeOptions(command, described),
  ];
}

/** The text of docs/reference/cli.md. */
export function commandReference(): string {
  const root = program(() => {});
  const groups = help.groupItems([], help.visibleCommands(root), (command) => command.helpGroup().replace(/:$/, ''));
  const tasks = [...groups].map(([task, commands]) => ({ task, commands: commands.flatMap(runnableBelow) }));
  const index = tasks.map(({ task, commands }) => `| ${task} | ${commands.map(nameOf).map(link).join(', ')} |`);

  const described: Described = new Map();
  const describe = (command: Command) => describeCommand(command, described);
  const paragraphs = [
    HEAD,
    ...table('Task | Commands', index),
    ...tasks.flatMap(({ task, commands }) => [`## ${task}`, ...commands.flatMap(describe)]),
    ...SHARED.flatMap(([heading, options]) => [`## ${heading}`, ...optionTable(options)]),
    '## Global options',
    ...optionTable(help.visibleOptions(root)),
  ];
  return `${paragraphs.filter(Boolean).join('\n\n')}\n`;
}
