import { spawnSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { parse } from 'yaml';
import { emptyDir } from '../support/cli.ts';
import { read } from '../support/manual.ts';
import { needTool } from '../support/tools.ts';

/** Turns each resource of a provider into a `terraform_data` that stores its arguments, and is replaced if one of them changes. */
function withoutProvider(module: string): string {
  const standIn = (_: string, name: string, body: string) => {
    const meta = /^ {2}for_each .*\n|^ {2}lifecycle \{\n[\s\S]*?^ {2}\}\n/gm;
    const values = body.replace(meta, '').replace(/^( +\w+) \{/gm, '$1 = {');
    return `resource "terraform_data" "${name}" {\ntriggers_replace = {\n${values}}\n${body.match(meta)?.join('')}}\n`;
  };
  return module
    .replace(/^(?:terraform|data|output) .*\{\n[\s\S]*?^\}\n/gm, '')
    .replace(/^resource "(?!terraform_data)\w+" "(\w+)" \{\n([\s\S]*?)^\}\n/gm, standIn)
    .replace(/\bdata\.aws_ami\.\w+\.id/, '"ami"')
    .replaceAll('proxmox_virtual_environment_file.', 'terraform_data.');
}

function machineOf(provider: string) {
  const dir = emptyDir();
  const module = withoutProvider(read(`docs/deploy/terraform/user-data/providers/${provider}/main.tf`));
  const variables = { TF_VAR_name: 'cp1', TF_VAR_address: '10.0.0.11', TF_VAR_user_data: btoa('#cloud-config\n') };
  const env = { ...process.env, ...variables, TF_CLI_CONFIG_FILE: '/dev/null', TF_CLI_ARGS: '-no-color' };
  const tofu = (...args: readonly string[]) => {
    const { status, stdout, stderr } = spawnSync('tofu', args, { cwd: dir, env, encoding: 'utf8' });
    expect(status, stderr).toBe(0);
    return stdout;
  };

  /** @param locals as the user would edit them */
  function apply(locals: Readonly<Record<string, unknown>>, ...args: readonly string[]) {
    let text = module;
    for (const [name, value] of Object.entries(locals))
      text = text.replace(new RegExp(`^  ${name} += .*`, 'm'), `  ${name} = ${JSON.stringify(value)}`);
    writeFileSync(join(dir, 'main.tf'), text);
    return tofu('apply', '-auto-approve', ...args).replace(/\s+/g, ' ');
  }

  function argumentsOf(address: string) {
    const { resources } = JSON.parse(tofu('show', '-json')).values.root_module;
    const found = resources.find((each: { address: string }) => each.address === `terraform_data.${address}`);
    return found.values.triggers_replace;
  }
  return { apply, argumentsOf };
}

describe.runIf(needTool('tofu'))('a machine of the Terraform example', { timeout: 60_000 }, () => {
  const KEY = 'ssh-ed25519 AAAA ann@desk';

  test.each([
    ['aws', 'key_name', 'ann'],
    ['hetzner', 'ssh_keys', ['ann']],
    ['proxmox', 'ssh_keys', [KEY]],
  ])('on %s causes a warning until %s is set', (provider, name, value) => {
    const { apply } = machineOf(provider);
    expect(apply({})).toContain(`Set ${name} in machine/main.tf`);
    expect(apply({ [name]: value })).not.toContain('Warning');
  });

  test('on AWS gets a public address, unless the user has a NAT gateway', () => {
    const { apply, argumentsOf } = machineOf('aws');
    apply({});
    expect(argumentsOf('machine').associate_public_ip_address).toBe(true);
    apply({ has_public_address: false }, '-replace=terraform_data.machine');
    expect(argumentsOf('machine').associate_public_ip_address).toBe(false);
  });

  test('on Proxmox gets the SSH keys in its meta-data', () => {
    const { apply, argumentsOf } = machineOf('proxmox');
    apply({ ssh_keys: [KEY] });
    expect(parse(argumentsOf('snippet["meta"]').source_raw.data)['public-keys']).toEqual([KEY]);
  });

  test('on Proxmox keeps its snippets in place until it is moved', () => {
    const { apply, argumentsOf } = machineOf('proxmox');
    const places = () =>
      ['user', 'meta'].map((kind) => {
        const { node_name, datastore_id, source_raw } = argumentsOf(`snippet["${kind}"]`);
        return `${node_name} ${datastore_id} ${source_raw.file_name}`;
      });
    apply({});
    const first = places();

    const moved = { host: 'pve2', prefix: 'other', snippet_datastore: 'nfs' };
    expect(apply(moved)).toContain('No changes');
    apply(moved, `-var=user_data=${btoa('#cloud-config\n# new\n')}`);
    expect(places()).toEqual(first);

    apply(moved, '-replace=terraform_data.place', '-replace=terraform_data.machine');
    expect(places()).toEqual(['pve2 nfs other-cp1-user.yaml', 'pve2 nfs other-cp1-meta.yaml']);
    expect(argumentsOf('machine').node_name).toBe('pve2');
  });
});
