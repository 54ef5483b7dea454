import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { bootstrap, installedPackage } from '../support/bootstrap.ts';
import { edit, ensureCluster, must, NAMES } from '../support/cluster.ts';
import { kubeJson } from '../support/kube.ts';
import { HOME } from '../support/places.ts';

const COMMON = join(HOME, 'common');
const OTHER = join(HOME, 'other');
const SCHEDULER = 'manifests/kube-scheduler.yaml';
const FLAG = 'http2-max-streams-per-connection';

interface Pod {
  readonly metadata: { readonly name: string };
  readonly spec: { readonly containers: readonly { readonly command: readonly string[] }[] };
  readonly status: { readonly containerStatuses?: readonly { readonly containerID: string }[] };
}

const pods = async (): Promise<readonly Pod[]> =>
  (await kubeJson('get', 'pods', '-n', 'kube-system', '-l', 'tier=control-plane')).items;
const containerOf = ({ status }: Pod) => status.containerStatuses?.[0]?.containerID;

function write(path: string, text: string): void {
  mkdirSync(dirname(path), { recursive: true });
  writeFileSync(path, text);
}

describe('a profile with its own template', { timeout: 15 * 60_000 }, () => {
  let installed = bootstrap;
  beforeAll(async () => {
    await ensureCluster();
    installed = installedPackage();
  }, 15 * 60_000);

  afterAll(async () => {
    edit({ 'spec.profiles': ['ha'], 'spec.values': undefined });
    for (const dir of [COMMON, OTHER]) rmSync(dir, { recursive: true, force: true });
    must(await bootstrap('apply', '--yes'));
  }, 15 * 60_000);

  test('is shared by two clusters with different values', async () => {
    const { stdout } = must(await installed('templates', 'show', SCHEDULER));
    const template = stdout.replace('    - --leader-elect=true\n', `$&    - {{flag "${FLAG}" values.streams}}\n`);
    write(join(COMMON, `profiles/team/templates/${SCHEDULER}.hbs`), template);
    write(
      join(COMMON, 'profiles/team.yaml'),
      'apiVersion: bootstrap/v1alpha1\nkind: Profile\nspec: {values: {streams: 110}}\n',
    );
    must(await installed('init', '--dir', OTHER, '--profile', 'single,team', '--node', 'cp1=192.0.2.11'));
    expect(readFileSync(join(OTHER, 'nodes/cp1/etc/kubernetes', SCHEDULER), 'utf8')).toContain(`--${FLAG}=110`);

    edit({ 'spec.profiles': ['ha', 'team'], 'spec.values': { streams: 120 } });
    must(await installed('apply', '--yes'));
    const running = (await pods()).filter(({ spec }) => spec.containers[0]?.command.includes(`--${FLAG}=120`));
    expect(running).toHaveLength(NAMES.length);
  });

  test('restarts only its component when a value changes', async () => {
    const before = new Set((await pods()).map(containerOf));
    edit({ 'spec.values.streams': 130 });
    must(await installed('apply', '--yes'));
    const restarted = (await pods()).filter((pod) => !before.has(containerOf(pod)));
    expect(restarted.map(({ metadata }) => metadata.name).sort()).toEqual(
      NAMES.map((name) => `kube-scheduler-${name}`),
    );
    for (const { spec } of restarted) expect(spec.containers[0]?.command).toContain(`--${FLAG}=130`);
    expect(await installed('plan', '-q')).toMatchObject({ status: 0 });
  });
});
