import { describe, expect, test } from 'vitest';
import { printed } from '../../support/printed.ts';
import { diagnosticsOf, file, THREE } from '../../support/spec.ts';

const entry = (yaml: string) => diagnosticsOf(file(`${THREE}\nstaticPods:\n  - ${yaml}`));

describe('an entry of spec.staticPods', () => {
  test('has either a source or a manifest', () => {
    expect(entry('{nodes: [cp1]}')).toEqual([
      'cluster.yaml:10:7: spec.staticPods[0]: "manifest" or "source" is missing',
    ]);
    expect(entry('{source: pod.yaml, manifest: {}}')).toEqual([
      'cluster.yaml:10:7: spec.staticPods[0]: has both "manifest" and "source"; remove one of them',
    ]);
  });

  test('refers to an existing file', () => {
    expect(entry('{source: nowhere.yaml}')).toEqual([
      expect.stringMatching(/^cluster\.yaml:10:7: spec\.staticPods\[0\]: nowhere\.yaml: cannot be read: /),
    ]);
  });

  test('lists existing nodes', () => {
    expect(entry('{manifest: {kind: Pod}, nodes: [cp1, cp22]}')).toEqual([
      'cluster.yaml:10:44: spec.staticPods[0].nodes[1]: node "cp22" does not exist; did you mean "cp2"?',
    ]);
  });

  test('rejects other fields', () => {
    expect(entry('{manifest: {kind: Pod}, vie: http}')).toEqual([
      expect.stringMatching(/^cluster\.yaml:10:31: spec\.staticPods\[0\]\.vie: unknown field; did you mean "via"/),
    ]);
  });

  test('is installed by file or by URL, and by URL only with a configured server', () => {
    expect(entry('{manifest: {kind: Pod}, via: ftp}')).toEqual([
      expect.stringMatching(/^cluster\.yaml:10:36: spec\.staticPods\[0\]\.via: .*file/),
    ]);
    expect(printed(entry('{manifest: {kind: Pod}, via: http}'))).toEqual([
      'cluster.yaml:10:36: spec.staticPods[0].via: needs spec.serve, the address of `bootstrap serve`; ' +
        'add `serve: {endpoint: pods.example.com:8443}`',
    ]);
    const served = file(
      `${THREE}\nserve: {endpoint: pods.example.com}\nstaticPods:\n  - {manifest: {kind: Pod}, via: http}`,
    );
    expect(diagnosticsOf(served)).toEqual([]);
    expect(diagnosticsOf(file(`${THREE}\nserve: {endpoint: pods.example.com, httpCheckFrequency: 10ms}`))).toEqual([
      'cluster.yaml:9:59: spec.serve.httpCheckFrequency: 10ms is too frequent; use 1s or more; the default is 20s',
    ]);
  });

  test('is stopped on all of its nodes, or on a list of existing ones', () => {
    expect(entry('{manifest: {kind: Pod}, stopped: true}')).toEqual([]);
    expect(entry('{manifest: {kind: Pod}, stopped: [cp1]}')).toEqual([]);
    expect(entry('{manifest: {kind: Pod}, stopped: [cp9]}')).toEqual([
      expect.stringMatching(/spec\.staticPods\[0\]\.stopped\[0\]: node "cp9" does not exist/),
    ]);
    expect(entry('{manifest: {kind: Pod}, stopped: yes please}')).toHaveLength(1);
  });
});
