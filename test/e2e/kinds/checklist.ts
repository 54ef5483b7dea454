import { appendFileSync, mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, vi } from 'vitest';
import { blocksOf, read } from '../../support/manual.ts';
import { WRITER } from '../../support/s3-server.ts';
import { backUp, serveBucket, shelveAge } from '../support/bucket.ts';
import { edit, sshToRig } from '../support/cluster.ts';
import { CLUSTER, HOME, LOGS, VERSION } from '../support/places.ts';
import { forRig } from '../support/quick-start.ts';
import { rig } from '../support/rig.ts';
import { asUser } from '../support/shell.ts';

const PAGE = 'docs/guides/production.md';
const USER_HOME = join(HOME, 'ann');

let bucket: Awaited<ReturnType<typeof serveBucket>> | undefined;
export const stopBucket = () => bucket?.stop();

/** Supplies what a user types: the access key, and confirmations. */
function withAnswers(command: string): string {
  if (command.includes('etcd login')) return `printf %s '${WRITER.secret}' | ${command.replace(/ID$/, WRITER.id)}`;
  return /^bootstrap (apply|nodes)/.test(command) ? `${command} --yes` : command;
}

const inShell = (commands: string) => asUser(CLUSTER, `export HOME=${USER_HOME}; exec 2>&1\n${commands}`);

/** Runs all commands below a heading of the page in one shell. */
async function runSection(heading: string): Promise<string> {
  const sections = read(PAGE).split('\n## ');
  const section = sections.find((text) => text.startsWith(heading)) ?? '';
  const commands = section.match(/(?<=`)(bootstrap|age-keygen) [^`]+/g) ?? [];
  expect(commands).not.toEqual([]);

  const output = await inShell(commands.map(withAnswers).join('\n'));
  mkdirSync(LOGS, { recursive: true });
  appendFileSync(join(LOGS, 'checklist.log'), output);
  return output;
}

/** Creates the cluster of the page. Only addresses, the version and the settings for the rig's hosts differ. */
export async function followChecklist(): Promise<void> {
  await rig('up', '3');
  await rig('new', 'w1');
  await rig('start', 'w1');
  bucket = await serveBucket();
  await shelveAge('w1');
  rmSync(USER_HOME, { recursive: true, force: true });
  mkdirSync(USER_HOME);

  const [file = ''] = blocksOf(PAGE, 'yaml');
  writeFileSync(join(CLUSTER, 'cluster.yaml'), forRig(file.replace('10.0.0.21', '10.99.0.101')));
  edit({
    'spec.ssh': sshToRig(),
    'spec.packages': {},
    'spec.kubernetesVersion': VERSION,
    'spec.networking.serviceSubnet': '10.32.0.0/16',
    'spec.kubelet.config.failCgroupV1': false,
    'spec.proxy.config.conntrack.maxPerCore': 0,
    'spec.etcd.backup.s3.endpoint': bucket.s3.endpoint,
    'spec.etcd.backup.s3.caFile': bucket.s3.caFile,
  });
  await runSection('Before the first');

  vi.stubEnv('BOOTSTRAP_AGE_IDENTITY', join(USER_HOME, 'age.txt'));
}

export async function finishChecklist(): Promise<void> {
  expect(await backUp()).toBeUndefined();
  expect(await runSection('Afterwards')).toContain('OnCalendar=');
  expect(await inShell('kubectl auth whoami; kubectl auth can-i "*" "*"')).toMatch(/Username +ann\n.*\nyes\n$/s);
}
