import { describe, expect, test } from 'vitest';
import { SEED } from '../../support/random.ts';
import { needTool } from '../../support/tools.ts';
import { TIMEOUT_MS } from '../../world/commands.ts';
import { type Edit, kubeletPackage, NEXT_VERSION, VERSION } from './edits.ts';
import { type Settings, startTeam, type Team } from './team.ts';

// @module-tag slow: 200 s
const HAS_TOOLS = needTool('etcd') && needTool('sshd') && needTool('openssl');

/** A commit, and one of the effects that it must have. */
type Commit = readonly [title: string, settings: Settings, effect: string];

async function expectAgreement(team: Team, commits: readonly Commit[]) {
  for (const [title, settings, effect] of commits)
    expect.soft((await team.merge(title, settings)).effects, title).toContain(effect);
}

describe.runIf(HAS_TOOLS)('a review names what `apply --frozen` then does', { timeout: 5 * TIMEOUT_MS }, () => {
  const place = SEED % 2 ? 'profile' : 'file';

  test(`in an upgrade (in the ${place}, BOOTSTRAP_SEED=${SEED})`, async () => {
    // a profile cannot name the file of a package
    const withKubelet = (version: string, edit: Edit = {}): Settings =>
      place === 'file'
        ? { file: { ...kubeletPackage(version), ...edit } }
        : { file: kubeletPackage(version), profile: edit };
    const raised = { 'spec.kubernetesVersion': NEXT_VERSION };
    const finished = withKubelet(NEXT_VERSION, { ...raised, 'spec.upgrade.finished': NEXT_VERSION });

    await expectAgreement(await startTeam(1, withKubelet(VERSION)), [
      ['start and finish together', finished, 'rejected'],
      ['start', withKubelet(VERSION, raised), 'cp1 restarts kube-apiserver'],
      ['revert', withKubelet(VERSION), 'cp1 restarts kube-apiserver'],
      ['second start', withKubelet(VERSION, raised), 'cp1 restarts kube-apiserver'],
      ['finish', finished, 'w1 is drained'],
      ['revert after the finish', withKubelet(VERSION), 'rejected'],
    ]);
  });

  test('when nodes are added and removed', async () => {
    await expectAgreement(await startTeam(4), [
      ['new nodes', { controlPlane: ['cp1', 'cp2', 'cp3'], file: { w2: true } }, 'cp3 joins etcd'],
      ['a swapped node', { controlPlane: ['cp1', 'cp2', 'cp4'], file: { w2: true } }, 'cp3 leaves etcd'],
      ['removed nodes', {}, 'w2 is removed'],
    ]);
  });
});
