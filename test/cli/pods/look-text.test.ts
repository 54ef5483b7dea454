import { describe, expect, test } from 'vitest';
import { listText } from '../../../src/cli/commands/pods/list.ts';
import { linePrefix, withoutControlCodes } from '../../../src/cli/commands/pods/logs.ts';
import { createColors } from '../../../src/cli/io.ts';
import { BootstrapError } from '../../../src/util/errors.ts';
import { podOfName } from '../../../src/workflows/static-pods/entries.ts';
import {
  declared,
  FILE,
  type Given,
  mirror,
  NOW,
  node,
  runtimePod,
  shown,
  truth,
} from '../../support/pods-fixtures.ts';
import { printed } from '../../support/printed.ts';

const text = (given: Given) =>
  listText(truth(given), NOW, { columns: 80, color: createColors(false), clusterFlags: ' --dir prod' });

describe('the list of static pods', () => {
  test('shows how long each has been running, and that there are no problems', () => {
    expect(text({ mirrors: shown(['default/static-web-cp1', mirror()]) })).toBe(
      [
        'POD                 NODE  SOURCE    RUNS     RESTARTS  MIRROR  LABELS',
        'default/static-web  cp1   in place  2 hours  0         Ready   role=myrole',
        'No problems found.',
      ].join('\n'),
    );
  });

  test('reports the same problem on several nodes once, with commands that can be copied', () => {
    const names = ['cp1', 'cp2'];
    const withoutNodeName = (name: string) =>
      node({ node: name, index: new Map(), files: new Map(), manifests: [], pods: [] });
    const given = { pods: names.map((name) => declared({ node: name })), nodes: names.map(withoutNodeName) };
    expect(printed(text(given))).toBe(
      [
        'POD                 NODE  SOURCE       RUNS  RESTARTS  MIRROR  LABELS',
        'default/static-web  cp1   not applied  no    -         -',
        'default/static-web  cp2   not applied  no    -         -',
        '2 problems',
        '  default/static-web on cp1 and cp2: is declared, but not applied yet',
        '    what to do: `bootstrap apply --node cp1 --node cp2 --dir prod`',
      ].join('\n'),
    );
  });

  test('shows the pods with problems in a cluster of a thousand nodes', () => {
    const names = Array.from({ length: 1000 }, (_, i) => `n${i}`);
    const pods = names.map((name) => declared({ node: name }));
    const nodes = names.map((name) =>
      node({
        node: name,
        pods: [runtimePod({ name: `static-web-${name}` })],
        ...(name === 'n7' && { files: new Map([[FILE, 'x']]) }),
      }),
    );
    const lines = text({ pods, nodes }).split('\n');
    expect(lines.length).toBeLessThan(12);
    expect(lines).toContain('default/static-web on 999 other nodes: no problems');
  });
});

describe('the name of a pod', () => {
  const pods = ['default/static-web', 'agent', 'a/proxy', 'b/proxy'];
  const nodes = ['cp1', 'Node01'];

  test.each([
    ['default/static-web', 'default/static-web'],
    ['static-web', 'default/static-web'],
    ['static-web-cp1', 'default/static-web'],
    ['default/static-web-node01', 'default/static-web'],
    ['agent', 'agent'],
    ['kube-system/agent', 'agent'],
  ])('%s refers to %s', (name, pod) => {
    expect(podOfName(name, pods, nodes)).toBe(pod);
  });

  test.each([
    ['proxy', '"proxy" is ambiguous: there are a/proxy and b/proxy', 'specify the namespace'],
    ['static-wep', 'static pod "static-wep" does not exist', 'did you mean "default/static-web"?'],
    ['zzzzzzzzz', 'static pod "zzzzzzzzz" does not exist', 'there are default/static-web, agent, a/proxy and b/proxy'],
  ])('%s is invalid', (name, message, hint) => {
    const failed = (() => {
      try {
        return podOfName(name, pods, nodes);
      } catch (error) {
        return error;
      }
    })();
    expect(failed).toBeInstanceOf(BootstrapError);
    expect(failed).toMatchObject({ code: 'usage', message, hint });
  });
});

describe('log lines', () => {
  const log = (container: string) => ({ container, uid: 'u', attempt: 0, size: 0, lines: [] });

  test('begin with the node and container if there are several', () => {
    const one = { node: 'cp1', logs: [log('web')] };
    const two = { node: 'cp2', logs: [log('web'), log('proxy')] };
    expect(linePrefix([one], 'cp1', 'web')).toBe('');
    expect(linePrefix([one, { ...one, node: 'cp3' }], 'cp1', 'web')).toBe('cp1: ');
    expect(linePrefix([two], 'cp2', 'web')).toBe('web: ');
    expect(linePrefix([one, two], 'cp1', 'web')).toBe('cp1 web: ');
  });

  test('cannot control the terminal', () => {
    expect(withoutControlCodes('\x1b[31mred\x1b[0m\ttab \x07bell \x1b]0;title\x07')).toBe('red\ttab  bell  ]0;title ');
  });
});
