import { Argument } from 'commander';
import type { CliCommand } from '../command-parts.ts';
import type { OptionTable } from '../option-table.ts';
import { clusterOptions, DIRECTORY, DRY_RUN } from '../shared-options.ts';

/**
 * The options and help texts of `config`, `explain`, `profiles`, `templates`, `completion` and `version`. Their code is in `../commands`,
 * and is loaded only when a command runs.
 */

// `config migrate` has no --profile and no --set: they override the cluster file, and would change what is written
const { '-p, --profile <name>': _, '--set <path=value>': __, ...FILE_OPTIONS } = clusterOptions('migrate');
export const MIGRATE_OPTIONS = { ...DIRECTORY, ...FILE_OPTIONS, ...DRY_RUN } as const satisfies OptionTable;

export function configCommand(root: CliCommand): void {
  const config = root.group('config', 'check, show and migrate the cluster file');

  config
    .forClusters(
      'validate',
      'check the cluster file and all flags in it; write nothing. `plan` checks changes of a running cluster',
      {},
    )
    .runs(async () => (await import('../commands/config.ts')).validate)
    .examples('bootstrap config validate', 'bootstrap config validate -f staging.yaml -o json');

  config
    .forCluster('show', 'print the cluster file merged with profiles and defaults')
    .runs(async () => (await import('../commands/config.ts')).showConfig)
    .examples('bootstrap config show', 'bootstrap config show --profile ha,small -o json');

  config
    .standalone('migrate', 'rewrite the cluster file as bootstrap/v1beta1, with the same meaning', MIGRATE_OPTIONS)
    .runs(async () => (await import('../commands/config-migrate.ts')).migrate)
    .examples('bootstrap config migrate --dry-run', 'bootstrap config migrate --dir prod');

  config
    .standalone('schema', 'print the JSON Schema of the cluster file, for editors')
    .runs(async () => (await import('../commands/config.ts')).schema)
    .examples('bootstrap config schema > cluster.schema.json');
}

export function explainCommand(root: CliCommand): void {
  root
    .forCluster('explain', 'show where a field or flag gets its value, and the effect of changing a field')
    .argument('<what...>', 'a field (spec.…); a word to search for; or a node, a component and a flag')
    // the flag to explain, such as --etcd-servers, is an argument
    .allowUnknownOption()
    .runs(async () => (await import('../commands/explain.ts')).explain)
    .examples(
      'bootstrap explain spec.networking.podSubnet',
      'bootstrap explain audit',
      'bootstrap explain cp1 kube-apiserver --etcd-servers',
    );
}

export function profilesCommand(root: CliCommand): void {
  const profiles = root.group('profiles', 'show the available cluster profiles');

  profiles
    .forCluster('list', 'list the profiles')
    .runs(async () => (await import('../commands/profiles.ts')).listProfiles)
    .examples('bootstrap profiles list', 'bootstrap profiles list -o json');

  profiles
    .forCluster('show', 'print a profile, and the values that it declares')
    .argument('<name>', 'name or path of the profile')
    .runs(async () => (await import('../commands/profiles.ts')).showProfile)
    .examples('bootstrap profiles show ha', 'bootstrap profiles show small > profiles/tiny.yaml');
}

export function templatesCommand(root: CliCommand): void {
  const templates = root.group('templates', 'show the templates of manifests, other files and API objects');

  templates
    .forCluster('list', 'list the templates, and where each one comes from')
    .runs(async () => (await import('../commands/templates.ts')).listTemplates)
    .examples('bootstrap templates list', 'bootstrap templates list -o json');

  templates
    .forCluster('show', 'print a template, and the names that it can use')
    .argument('<name>', 'template name')
    .runs(async () => (await import('../commands/templates.ts')).showTemplate)
    .examples(
      'bootstrap templates show manifests/kube-scheduler.yaml.hbs',
      'bootstrap templates show policy/audit.yaml.hbs > templates/policy/audit.yaml.hbs',
    );
}

export function completionCommand(root: CliCommand): void {
  root
    .standalone('completion', 'print a completion script for a shell')
    .addArgument(new Argument('<shell>', 'the shell that reads it').choices(['bash', 'zsh', 'fish']))
    .runs(async () => (await import('../commands/completion.ts')).completion)
    .examples(
      'bootstrap completion bash > /etc/bash_completion.d/bootstrap',
      'bootstrap completion zsh > "${fpath[1]}/_bootstrap"',
      'bootstrap completion fish > ~/.config/fish/completions/bootstrap.fish',
    );
}

/** The hidden command that the scripts of `completion` call. */
export function completeCommand(root: CliCommand): void {
  root
    .command('__complete', { hidden: true })
    .argument('[word...]')
    .runs(async () => (await import('../commands/completion.ts')).complete);
}

const VERSION_OPTIONS = {
  ...DIRECTORY,
  '-o, --output <format>': { text: 'output format', choices: ['text', 'json', 'yaml'], default: 'text' },
} as const satisfies OptionTable;

export function versionCommand(root: CliCommand): void {
  root
    .standalone(
      'version',
      'print the version and what it supports; warns if a newer one last changed the cluster',
      VERSION_OPTIONS,
    )
    .runs(async () => (await import('../commands/version.ts')).version)
    .examples('bootstrap version', 'bootstrap version -o json');
}
