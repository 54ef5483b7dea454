import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { HOME, ROOT } from '../support/places.ts';
import { rig } from '../support/rig.ts';
import { addRigProfile, asUser } from '../support/shell.ts';

const DIR = join(HOME, 'provisioners');
const EXAMPLES = join(ROOT, 'docs/deploy');

describe('the examples in docs/deploy', { timeout: 15 * 60_000 }, () => {
  beforeAll(async () => {
    await rig('down');
    await rig('up', '3');
    rmSync(DIR, { recursive: true, force: true });
    mkdirSync(DIR);
    addRigProfile(DIR);
  });
  // the next scenario needs new hosts
  afterAll(() => rig('down'));

  const nodesOf = (cluster: string) => asUser(DIR, `kubectl --kubeconfig ${cluster}/admin.conf get nodes -o name`);

  test('OpenTofu creates a cluster, and has no keys in its state', async () => {
    const cluster = {
      source: join(EXAMPLES, 'terraform'),
      dir: 'eu',
      name: 'eu',
      endpoint: '10.99.0.11',
      control_plane: { cp1: '10.99.0.11' },
      options: ['--profile=single', '--profile=rig'],
    };
    writeFileSync(join(DIR, 'main.tf.json'), JSON.stringify({ module: { cluster } }));
    await asUser(DIR, 'tofu init && tofu apply -auto-approve');
    expect(await nodesOf('eu')).toContain('node/cp1');
    expect(readFileSync(join(DIR, 'terraform.tfstate'), 'utf8')).not.toMatch(/PRIVATE KEY|LS0tLS1CRUdJTiB/);
    expect(await asUser(DIR, 'tofu plan')).toContain('No changes');
  });

  test('Ansible creates a cluster with a worker, and changes nothing in a second run', async () => {
    const hosts = '[kube_control_plane]\ncp2 ansible_host=10.99.0.12\n[kube_node]\ncp3 ansible_host=10.99.0.13\n';
    writeFileSync(join(DIR, 'hosts.ini'), hosts);
    const variables = `-e dir=${DIR}/us -e endpoint=10.99.0.12 -e profile=rig`;
    const play = () =>
      asUser(DIR, `LC_ALL=C.UTF-8 ansible-playbook -i hosts.ini ${EXAMPLES}/ansible.yaml ${variables}`);
    expect(await play()).toContain('changed=3');
    expect(await nodesOf('us')).toMatch(/node\/cp2\nnode\/cp3/);
    expect(await play()).toContain('changed=0');
  });

  test('one command shows what a change of their common profile does to both', async () => {
    const profile = join(DIR, 'common/profiles/rig.yaml');
    writeFileSync(profile, `${readFileSync(profile, 'utf8')}  scheduler: {extraArgs: {v: 4}}\n`);
    expect(await asUser(DIR, "bootstrap plan --dir '*' || test $? = 2")).toMatch(
      /eu +changes on cp1; restarts kube-scheduler.*\nus +changes on cp2; restarts kube-scheduler/,
    );
  });
});
