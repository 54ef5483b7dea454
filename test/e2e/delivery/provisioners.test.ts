import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { leafCertificatesOn } from '../support/certificates.ts';
import { agedLeaves, replaceInDirectory, replaceOnNode } from '../support/expired-certificates.ts';
import { HOME, ROOT } from '../support/places.ts';
import { rig } from '../support/rig.ts';
import { addRigProfile, asUser } from '../support/shell.ts';
import { until } from '../support/until.ts';

const DIR = join(HOME, 'provisioners');
const CRONTAB = join(DIR, 'cron.txt');
const EXAMPLES = join(ROOT, 'docs/deploy');
const DAY = 86_400_000;

describe('the examples in docs/deploy', { timeout: 15 * 60_000 }, () => {
  beforeAll(async () => {
    await rig('down');
    await rig('up', '3');
    rmSync(DIR, { recursive: true, force: true });
    mkdirSync(DIR);
    addRigProfile(DIR);
    // instead of the crontab of this machine
    const crontab = `#!/bin/sh
for last; do :; done
case $last in -l) cat ${CRONTAB} ;; -) cat >${CRONTAB}.new && mv ${CRONTAB}.new ${CRONTAB} ;; *) cp "$last" ${CRONTAB} ;; esac`;
    writeFileSync(join(DIR, 'crontab'), crontab, { mode: 0o755 });
    writeFileSync(CRONTAB, '# of the user\n');
  });
  // the next scenario needs new hosts
  afterAll(() => rig('down'));

  const nodesOf = (cluster: string) => asUser(DIR, `kubectl --kubeconfig ${cluster}/admin.conf get nodes -o name`);

  test('OpenTofu creates a cluster on a machine that boots late, and then a cluster at another address', async () => {
    const tofu = (address: string, command: string) => {
      const cluster = {
        ...{
          source: join(EXAMPLES, 'terraform'),
          dir: 'eu',
          name: 'eu',
          endpoint: address,
          control_plane: { cp1: address },
        },
        ...{ options: ['--profile=single', '--profile=rig'], accept_new_host_keys: true },
      };
      writeFileSync(join(DIR, 'main.tf.json'), JSON.stringify({ module: { cluster } }));
      return asUser(DIR, `PATH=${DIR}:$PATH; tofu init && tofu ${command}`);
    };
    await rig('fresh', 'cp4');
    const created = tofu('10.99.0.14', 'apply -auto-approve');
    await until('the module has started', async () => existsSync(join(DIR, 'eu/admin.conf')) || undefined);
    await rig('start', 'cp4');
    await created;
    expect(await nodesOf('eu')).toContain('node/cp1');
    expect(readFileSync(join(DIR, 'terraform.tfstate'), 'utf8')).not.toMatch(/PRIVATE KEY|LS0tLS1CRUdJTiB/);
    expect(await tofu('10.99.0.14', 'plan')).toContain('No changes');
    expect(readFileSync(CRONTAB, 'utf8')).toMatch(/^# of the user\n\d+ \d+ \* \* \* .* certs renew .*\/eu .*\n$/);
    await tofu('10.99.0.14', 'destroy -auto-approve');
    expect(readFileSync(CRONTAB, 'utf8')).toBe('# of the user\n');
    await rig('kill', 'cp4');
    await expect(tofu('10.99.0.11', 'apply -auto-approve')).rejects.toThrow(/has the addresses\s+10\.99\.0\.14/);
    rmSync(join(DIR, 'eu'), { recursive: true });
    await tofu('10.99.0.11', 'apply -auto-approve');
    expect(await nodesOf('eu')).toContain('node/cp1');
  });

  test('Ansible creates a cluster with a worker, and changes nothing in a second run', async () => {
    const hosts =
      '[kube_control_plane]\ncp2 ansible_host="10.99.0.{{ 6 * 2 }}"\n[kube_node]\ncp3 ansible_host=10.99.0.13\n';
    writeFileSync(join(DIR, 'hosts.ini'), hosts);
    const variables = `-e dir=${DIR}/us -e endpoint=10.99.0.12 -e profile=rig`;
    const play = () =>
      asUser(
        DIR,
        `PATH=${DIR}:$PATH LC_ALL=C.UTF-8 ansible-playbook -i hosts.ini ${EXAMPLES}/ansible.yaml ${variables}`,
      );
    expect(await play()).toContain('changed=4');
    expect(await nodesOf('us')).toMatch(/node\/cp2\nnode\/cp3/);
    expect(await play()).toContain('changed=0');
  });

  test.each([
    ['OpenTofu', 'eu', 'cp1'],
    ['Ansible', 'us', 'cp2'],
  ] as const)('the cron job of %s renews certificates that are eleven months old', async (_, cluster, node) => {
    const dir = join(DIR, cluster);
    const lines = readFileSync(CRONTAB, 'utf8').split('\n');
    const job = lines.find((line) => line.includes(`${dir} `))?.replace(/^\d+ \d+ \* \* \* /, '') ?? '';
    const daysLeft = async () =>
      [...(await leafCertificatesOn(node)).values()].map(({ validTo }) => (Date.parse(validTo) - Date.now()) / DAY);
    // the hosts share the clock of this machine, so the certificates are backdated instead
    const aged = await agedLeaves(336, dir);
    await replaceOnNode(node, aged);
    replaceInDirectory(aged, dir);
    expect(Math.round(Math.max(...(await daysLeft())))).toBe(29);
    await asUser(DIR, job);
    expect(Math.round(Math.min(...(await daysLeft())))).toBe(365);
    expect(await nodesOf(cluster)).toContain(`node/${node}`);
  });

  test('one command shows how a change of a shared profile affects two clusters', async () => {
    const profile = join(DIR, 'common/profiles/rig.yaml');
    writeFileSync(profile, `${readFileSync(profile, 'utf8')}  scheduler: {extraArgs: {v: 4}}\n`);
    expect(await asUser(DIR, "bootstrap plan --dir '*' || test $? = 2")).toMatch(
      /eu +changes on cp1; restarts kube-scheduler.*\nus +changes on cp2; restarts kube-scheduler/,
    );
  });
});
