import { execFileSync } from 'node:child_process';
import { cpSync, mkdirSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { ROOT, read } from './manual.ts';
import { findBesidePath, TOOLS } from './tools.ts';

/** The commands in the first block below a heading of the guide. */
export function guide(heading: string): string {
  const [, section = ''] = read('docs/guides/terraform.md').split(`\n## ${heading}\n`);
  const commands = /```sh\n(.*?)\n```/s.exec(section)?.[1];
  if (!commands) throw new Error(`the guide has no commands for "${heading}"`);
  return commands;
}

/** Keys, bootstrap tokens, and encoded data that could contain them. */
export const SECRET = /PRIVATE KEY|\b[a-z0-9]{6}\.[a-z0-9]{16}\b|[A-Za-z0-9+/]{100}/;

/** Commits the repository, and continues in a new clone that shares its state. */
export const CLONE = `git add -A && git -c user.name=test -c user.email=test@example.com commit -qm cluster --allow-empty
rm -rf ../clone && git clone -q . ../clone && cd ../clone && terraform init >/dev/null`;

/**
 * Copies the example to the git repository `home/repository`.
 * @param scripts the user's `machine.sh`, and what runs as `bootstrap`
 * @returns shell code that enters the repository, with an age identity and with OpenTofu as `terraform`
 */
export function copyExample(home: string, scripts: { machine: string; bootstrap: string }): string {
  const provider = findBesidePath(TOOLS['terraform-provider-external'].folder);
  if (!provider) throw new Error('install terraform-provider-external from conda-forge');

  const repository = join(home, 'repository');
  cpSync(join(ROOT, 'docs/deploy/terraform/user-data'), repository, { recursive: true });
  writeFileSync(join(repository, 'machine.sh'), scripts.machine);
  writeFileSync(join(repository, '.gitignore'), '.terraform/\n');
  writeFileSync(join(repository, 'state.tf'), `terraform {\n  backend "local" { path = "${home}/state" }\n}\n`);
  execFileSync('git', ['init', '-q', repository]);

  cpSync(provider, join(home, 'plugins/registry.opentofu.org/hashicorp/external'), { recursive: true });
  writeFileSync(join(home, 'empty.tfrc'), '');
  mkdirSync(join(home, 'bin'));
  symlinkSync(findBesidePath('tofu') ?? 'tofu', join(home, 'bin/terraform'));
  writeFileSync(join(home, 'bin/bootstrap'), `#!/bin/sh\n${scripts.bootstrap}\n`, { mode: 0o755 });
  execFileSync('age-keygen', ['-o', join(home, 'age.txt')], { stdio: 'pipe' });

  return `export PATH=${home}/bin:$PATH BOOTSTRAP_AGE_IDENTITY=${home}/age.txt TF_CLI_CONFIG_FILE=${home}/empty.tfrc
export TF_CLI_ARGS=-no-color TF_CLI_ARGS_init=-plugin-dir=${home}/plugins TF_CLI_ARGS_apply=-auto-approve
cd ${repository}`;
}
