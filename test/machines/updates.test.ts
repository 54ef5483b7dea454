import { execFileSync } from 'node:child_process';
import { afterEach, beforeEach, describe, expect, test } from 'vitest';
import { openUpdates } from '../../src/machines/packages.ts';
import { makeAptBox } from '../support/apt-box.ts';
import { PACKAGE } from '../support/node-box.ts';
import { needTool, withSbin } from '../support/tools.ts';

const options = { packageDir: PACKAGE, signal: new AbortController().signal };
const KEPT = ['kubelet', 'containerd'];

describe.skipIf(!needTool('apt-get'))('updates from apt', () => {
  let box: ReturnType<typeof makeAptBox>;
  let updates: ReturnType<typeof openUpdates>;
  const runApt = (program: string, ...args: string[]) =>
    execFileSync(program, args, { env: { ...withSbin(), ...box.env }, stdio: 'pipe' });
  const status = () => box.read('/var/lib/dpkg/status');

  beforeEach(async () => {
    box = makeAptBox();
    updates = openUpdates(box.transport(box.env), options);
    box.publish(
      box.packageOf('kubelet', '1.35.6-1.1', 'Kubernetes v1.35.6'),
      box.packageOf('editor', '1.0', 'editor 1'),
    );
    await updates.list(KEPT);
    runApt('apt-get', 'install', '-y', 'kubelet', 'editor');
  });
  afterEach(() => box.remove());

  test('are installed, except for those of the kubelet', async () => {
    expect(await updates.list(KEPT)).toEqual({ packages: [], warnings: [] });
    box.publish(
      box.packageOf('kubelet', '1.35.7-1.1', 'Kubernetes v1.35.7'),
      box.packageOf('editor', '2.0', 'editor 2'),
    );
    expect((await updates.list(KEPT)).packages).toEqual(['editor']);
    await updates.install(KEPT);
    expect(status().match(/^Version: .*/gm)).toEqual(['Version: 2.0', 'Version: 1.35.6-1.1']);
    expect((await updates.list(KEPT)).packages).toEqual([]);
  });

  test('come with a warning if a package source cannot be read', async () => {
    box.write('/etc/apt/sources.list.d/gone.list', `deb [trusted=yes] file:${box.shelf}/gone ./\n`);
    expect((await updates.list(KEPT)).warnings.join('\n')).toContain('gone');
  });
});
