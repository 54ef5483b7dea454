import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { parse, stringify } from 'yaml';
import { bootstrap } from '../support/cli.ts';
import { clusterText, profileText, repository } from '../support/repository.ts';

const VERSION = 'v1.36.2';
const FROM = 'v1.35.4';

/** A cluster that has its version from a profile. */
function cluster(inFile?: object, inProfile: object = {}) {
  const { root } = repository({
    'corp.yaml': profileText({ kubernetesVersion: VERSION, ...inProfile }),
    'cluster.yaml': stringify(parse(clusterText({ profiles: ['./corp.yaml'], upgrade: inFile }))),
  });
  return {
    run: (...args: readonly string[]) => bootstrap(root, ...args),
    spec: () => parse(readFileSync(join(root, 'cluster.yaml'), 'utf8')).spec,
  };
}

describe('`upgrade --finish --no-apply`', () => {
  const FINISH = ['upgrade', '--finish', '--no-apply'];

  test('names the field to set if the file has no record of the upgrade, and changes nothing', () => {
    const { run, spec } = cluster();
    const { status, stderr } = run(...FINISH);
    expect([status, stderr.replace(/\s+/g, ' ')]).toEqual([
      64,
      expect.stringContaining(`spec.upgrade.finished to ${VERSION}`),
    ]);
    expect(spec().upgrade).toBeUndefined();
  });

  test('waits for spec.upgrade.soak, and leaves no start time for the next upgrade', () => {
    const early = cluster({ from: FROM, since: `${new Date().toISOString().slice(0, 19)}Z`, soak: '1h' });
    expect(early.run(...FINISH).status).toBe(76);

    const since = '2020-01-01T00:00:00Z';
    const { run, spec } = cluster({ from: FROM, since, soak: '1h' });
    expect(run(...FINISH).status).toBe(0);
    expect(spec().upgrade).toEqual({ soak: '1h', finished: VERSION });
  });
});

describe('spec.upgrade.from in the cluster file', () => {
  test('is named if it keeps a profile from finishing the upgrade', () => {
    const { status, stderr } = cluster({ from: FROM }, { upgrade: { finished: VERSION } }).run('config', 'validate');
    expect(status).toBe(0);
    expect(stderr).toMatch(
      /corp\.yaml:.*spec\.upgrade\.finished: has no effect.*remove that field at cluster\.yaml:\d+/s,
    );
  });

  test('is named if only the profile was reverted', () => {
    const { status, stderr } = cluster({ from: FROM }, { kubernetesVersion: FROM }).run('config', 'validate');
    expect([status, stderr]).toEqual([65, expect.stringContaining('to undo the upgrade, remove this field too')]);
  });
});
