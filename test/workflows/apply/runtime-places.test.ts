import { expect, onTestFinished, test } from 'vitest';
import { findMovedContainerdDirs } from '../../../src/workflows/apply/check/runtime-places.ts';
import { fakeContainerd } from '../../support/containerd.ts';
import { file, makeBox, nodeFiles } from '../../support/node-box.ts';
import { running } from '../../support/worker-fixtures.ts';

const SETTINGS = '/etc/containerd/bootstrap/20-user.toml';

/** The reasons to reject new settings for containerd. @param installed the previous ones */
async function rejected(settings: string, { installed = '', hasPods = true } = {}) {
  const box = makeBox();
  onTestFinished(() => box.remove());
  box.write('/usr/bin/containerd', fakeContainerd('2.1.9'), 0o755);
  if (installed) {
    box.write(SETTINGS, installed);
    box.write('/run/containerd-bootstrap.toml', `${installed}\nstate = '/run/containerd'\n`);
  }
  const pod = {
    namespace: 'default',
    name: 'web',
    uid: '1',
    ready: true,
    configSource: 'api' as const,
    annotations: {},
    containers: [running('web')],
  };
  const agent = {
    ...box.agent(),
    runtimePods: async () => ({ source: 'crictl' as const, pods: hasPods ? [pod] : [] }),
  };
  const found = await findMovedContainerdDirs({ name: 'w1', agent, fileSet: nodeFiles([file(SETTINGS, settings)]) });
  return found.map(({ message }) => message);
}

test('containerd must not get another root while pods run, also by removing the setting', async () => {
  const moved = 'root = "/var/lib/containerd2"';
  expect(await rejected(moved)).toEqual([
    'w1: root would change from /var/lib/containerd to /var/lib/containerd2, while pods run there',
  ]);
  expect(await rejected('oom_score = -999', { installed: moved })).toEqual([
    'w1: root would change from /var/lib/containerd2 to /var/lib/containerd, while pods run there',
  ]);
  expect(await rejected(moved, { hasPods: false })).toEqual([]);
  expect(await rejected(`${moved}\noom_score = -999`, { installed: moved })).toEqual([]);
  expect(await rejected('root = "/var/lib/containerd/"')).toEqual([]);
});
