import { chownSync, cpSync, mkdirSync, readFileSync, renameSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { beforeEach, describe, expect, test } from 'vitest';
import { bootstrap, emptyDir } from '../support/cli.ts';
import { newFile, THREE } from '../support/spec.ts';

// @module-tag slow: 5 s

const SCHEDULER = 'templates/manifests/kube-scheduler.yaml.hbs';
const SOURCE = 'files: [{path: /etc/motd, source: ../common/files/motd}]';

describe('common/ next to the cluster directories', () => {
  let clusters = '';
  const write = (path: string, text: string) => {
    mkdirSync(dirname(join(clusters, path)), { recursive: true });
    writeFileSync(join(clusters, path), text);
  };
  const profile = (spec: string) => newFile(spec).replace('kind: Cluster', 'kind: Profile');
  /** stderr of a command that fails with 65. */
  const invalid = () => {
    const { status, stdout, stderr } = bootstrap(clusters, 'render', '--dry-run', '--dir', 'eu');
    expect([status, stdout]).toEqual([65, '']);
    return stderr;
  };
  beforeEach(() => {
    clusters = emptyDir();
    write('eu/cluster.yaml', newFile(THREE));
    expect(bootstrap(clusters, 'init', '--dir', 'eu').status).toBe(0);
    write('common/files/motd', 'Hello\n');
  });

  test('contains profiles, templates and files for all clusters', () => {
    write('common/profiles/house.yaml', profile(`scheduler: {extraArgs: {v: 4}}\n${SOURCE}`));
    const builtin = readFileSync(new URL(`../../${SCHEDULER}`, import.meta.url), 'utf8');
    write(`common/${SCHEDULER}`, builtin.replace(/^( *)labels:/m, '$&\n$1  from: common'));
    write('eu/cluster.yaml', newFile(`${THREE}\nprofiles: [house]`));
    cpSync(join(clusters, 'eu'), join(clusters, 'us'), { recursive: true });
    // takes precedence over the common one, which it extends
    write(
      'us/profiles/house.yaml',
      profile('scheduler: {extraArgs: {v: 5}}').replace('spec:', 'extends: [house]\nspec:'),
    );
    write(`us/${SCHEDULER}`, builtin);
    expect(bootstrap(clusters, 'render', '--dir', '*')).toMatchObject({ status: 0, stderr: '' });
    const read = (cluster: string, path: string) =>
      readFileSync(join(clusters, cluster, 'nodes/cp1/etc', path), 'utf8');
    for (const cluster of ['eu', 'us']) expect(read(cluster, 'motd')).toBe('Hello\n');
    const manifests = ['eu', 'us'].map((cluster) => read(cluster, 'kubernetes/manifests/kube-scheduler.yaml'));
    expect(manifests).toEqual([expect.stringContaining('--v=4'), expect.stringContaining('--v=5')]);
    expect(manifests.map((text) => text.includes('from: common'))).toEqual([true, false]);
    expect(bootstrap(join(clusters, 'eu'), 'profiles', 'list').stdout).toMatch(
      /^house .*\.\.\/common\/profiles\/house\.yaml$/m,
    );
  });

  test('gives access to nothing else next to the cluster directory', () => {
    write('us/pki/ca.key', 'hush');
    write('common/hush', 'hush');
    write('hush/files/motd', 'hush');
    for (const path of ['../us/pki/ca.key', '../common/hush', '../common/files/../hush', '../common/files/link']) {
      rmSync(join(clusters, 'common/files/link'), { force: true });
      symlinkSync(join(clusters, 'us/pki/ca.key'), join(clusters, 'common/files/link'));
      write('eu/cluster.yaml', newFile(`${THREE}\nfiles: [{path: /etc/motd, source: ${path}}]`));
      expect(invalid(), path).toContain(`"${path}" is outside of the cluster directory`);
    }
    write('eu/cluster.yaml', newFile(`${THREE}\n${SOURCE}`));
    for (const [path, target] of [
      ['common/files', '../hush/files'],
      ['common', 'hush'],
    ] as const) {
      renameSync(join(clusters, path), join(clusters, 'old'));
      symlinkSync(target, join(clusters, path));
      expect(invalid(), path).toContain('"../common/files/motd" is outside of the cluster directory');
      rmSync(join(clusters, path));
      renameSync(join(clusters, 'old'), join(clusters, path));
    }
  });

  test.runIf(process.geteuid?.() === 0)('is ignored if it belongs to another user', () => {
    write('eu/cluster.yaml', newFile(`${THREE}\n${SOURCE}`));
    expect(bootstrap(clusters, 'render', '--dir', 'eu').status).toBe(0);
    chownSync(join(clusters, 'common'), 65534, 65534);
    expect(invalid()).toContain('is outside of the cluster directory');
  });
});
