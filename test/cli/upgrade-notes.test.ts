import { describe, expect, test } from 'vitest';
import { parse, stringify } from 'yaml';
import { bootstrap } from '../support/cli.ts';
import { clusterText, repository, THREE_NODES } from '../support/repository.ts';

// @module-tag slow: 15 s

const UNLIMITED = { kubelet: { config: { eventRecordQPS: 0 } } };
const file = (kubernetesVersion: string, spec: object) => ({
  'cluster.yaml': stringify(parse(clusterText({ kubernetesVersion, ...spec }))),
});

describe('`plan --base` after an edit of the version', () => {
  function edited(from: string, to: string, spec: object = {}) {
    const repo = repository(file(from, spec));
    repo.write(file(to, spec));
    return repo;
  }

  test('names the notes that apply, and the condition of those that need the machines', () => {
    const repo = edited('v1.36.8', 'v1.37.4', UNLIMITED);
    const { warnings, notes } = JSON.parse(repo.plan('-o', 'json').stdout);
    expect(warnings).toEqual([expect.stringMatching(/^Kubernetes 1.37, on cp1, cp2 and cp3: eventRecordQPS: 0 /)]);
    expect(notes).toContainEqual(expect.stringMatching(/if nodes have SELinux enabled: SELinuxMount/));
    expect(repo.plan().stdout).toMatch(/^warning +Kubernetes 1.37, on cp1/m);
  });

  test('names only the worker or the pool that has the setting', () => {
    const worker = { name: 'w1', role: 'worker', addresses: ['10.0.0.21'], kubelet: { extraArgs: { 'event-qps': 0 } } };
    const spec = { nodes: [...THREE_NODES, worker], nodeGroups: { gpu: UNLIMITED } };
    const { warnings } = JSON.parse(edited('v1.36.8', 'v1.37.4', spec).plan('-o', 'json').stdout);
    expect(warnings).toEqual([expect.stringContaining('on w1 and the pool gpu: eventRecordQPS')]);
  });

  test('has none for a patch release without notes', () => {
    expect(edited('v1.37.3', 'v1.37.4', UNLIMITED).plan().stdout).not.toContain('kubernetes#');
  });
});

test('`upgrade --no-apply` names the notes of all versions on the way', () => {
  const { root } = repository(file('v1.34.3', UNLIMITED));
  const { stdout, stderr } = bootstrap(root, 'upgrade', '--to', '1.37', '--no-apply', '-o', 'json');
  expect(stderr).toMatch(/warning: Kubernetes 1.37.*eventRecordQPS/);
  expect(JSON.parse(stdout)).toMatchObject({
    warnings: [expect.stringContaining('eventRecordQPS')],
    notes: expect.arrayContaining([
      expect.stringContaining('cgroup v1'),
      expect.stringContaining('etcd_bookmark_total'),
    ]),
  });
});
