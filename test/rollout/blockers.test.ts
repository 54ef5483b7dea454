import { describe, expect, test } from 'vitest';
import type { NodeFacts } from '../../src/machines/node-facts.ts';
import type { MachinePackages } from '../../src/machines/packages.ts';
import { makeNodeFiles } from '../../src/node-files/node-files.ts';
import { findBlockers } from '../../src/rollout/survey.ts';
import { bareNode } from '../support/plan-fixtures.ts';

const NOW = Date.parse('2026-11-23T12:00:00Z');
const withoutNodeName = makeNodeFiles('cp1', [], []);
const withUnit = makeNodeFiles(
  'cp1',
  [],
  [
    {
      path: '/etc/systemd/system/kubelet.service',
      content: Buffer.from(''),
      mode: 0o644,
      owner: 'root:root',
      sensitive: false,
      effect: { kind: 'kubelet-unit' },
    },
  ],
);

const facts = (more: Partial<NodeFacts> = {}): NodeFacts => bareNode({ clock: NOW, current: 1, ...more }).facts;

describe('the blockers on a node', () => {
  test('are empty with a kubelet, enough disk space and a correct clock', () => {
    expect(findBlockers(facts(), { fileSet: withoutNodeName }, NOW)).toEqual([]);
  });

  test('include a missing kubelet, unless it will be installed or its unit is in the file set', () => {
    const none = facts({ kubelet: { active: 'absent', enabled: 'absent' } });
    expect(findBlockers(none, { fileSet: withoutNodeName }, NOW)).toEqual([
      'kubelet.service does not exist: install the kubelet there, or set spec.packages, or spec.kubelet.installUnit',
    ]);
    expect(findBlockers(none, { fileSet: withUnit }, NOW)).toEqual([]);
    const packages = {} as MachinePackages;
    expect(findBlockers(none, { fileSet: withoutNodeName, packages }, NOW)).toEqual([]);
  });

  test('include a disk that is read-only or too full for the first files of etcd', () => {
    expect(findBlockers(facts({ disk: { freeBytes: 0, writable: false } }), { fileSet: withoutNodeName }, NOW)).toEqual(
      ['/var/lib/bootstrap cannot be written: is its file system read-only?'],
    );
    expect(
      findBlockers(facts({ disk: { freeBytes: 3 << 20, writable: true } }), { fileSet: withoutNodeName }, NOW)[0],
    ).toContain('only 3 MiB');
  });

  test('are reported by `preflight` on machines that are not nodes yet', () => {
    const away = { disk: { freeBytes: 0, writable: false }, current: undefined };
    expect(findBlockers(facts(away), { fileSet: withoutNodeName }, NOW)).toEqual([]);
    expect(findBlockers(facts({ ...away, manifests: ['etcd.yaml'] }), { fileSet: withoutNodeName }, NOW)).toHaveLength(
      1,
    );
  });

  test('include a clock that is so far behind that the certificates are not valid yet', () => {
    expect(findBlockers(facts({ clock: NOW - 7_200_000 }), { fileSet: withoutNodeName }, NOW)[0]).toBe(
      "its clock is 7200 s behind this machine's, and must be synchronized",
    );
    expect(findBlockers(facts({ clock: NOW + 60_000 }), { fileSet: withoutNodeName }, NOW)).toEqual([]);
  });
});
