import { renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { needTool } from '../../support/tools.ts';
import { parsed, run, sharedWorld, TIMEOUT_MS } from '../../world/commands.ts';
import { type Json, listAt, textAt } from '../../world/json.ts';
import { eventually } from '../../world/world.ts';

// @module-tag slow: 30 s
const MANIFESTS = '/etc/kubernetes/manifests';
const SCHEDULER = `${MANIFESTS}/kube-scheduler.yaml`;

const argumentsOf = (text: string): readonly string[] => text.split(' ').slice(1);
const problemText = (problem: Json): string =>
  ['node', 'component', 'what', 'hint'].map((key) => textAt(problem, key)).join(' ');

/**
 * Runs the suggested commands that need a control plane: those of `status` and `apply`. test/cli/advice.test.ts has those that need no
 * cluster, and three-nodes.test.ts those that need several nodes.
 */
describe.runIf(needTool('etcd') && needTool('sshd') && needTool('openssl'))(
  'suggested commands in a running cluster',
  { timeout: TIMEOUT_MS },
  () => {
    const given = sharedWorld(1);
    const file = (path: string) => join(given().node('cp1').root, path);
    const runs = (pod: string) => given().node('cp1').pods()[pod]?.running;
    /** Waits until `status` reports this problem, and runs the command that it suggests. */
    const followStatus = async (expected: RegExp) => {
      let command = '';
      const hasAdvice = () => {
        const problems = listAt(parsed(run(given().dir, ['status', '-o', 'json'])), 'problems').map(problemText);
        [, command = ''] =
          /`(bootstrap apply[^`]*)`/.exec(problems.find((problem) => expected.test(problem)) ?? '') ?? [];
        return command !== '';
      };
      // a container that is restarting is not reported as failed yet
      await eventually(`status reports ${expected} and suggests a command`, hasAdvice);
      run(given().dir, [...argumentsOf(command), '--yes'], { status: 0 });
    };

    test('solve the problem if nothing has been applied yet', () => {
      const { stdout } = run(given().dir, ['status'], { status: 2 });
      expect(stdout).toContain('`bootstrap apply`');
      run(given().dir, ['apply', '--yes'], { status: 0 });
    });

    test('repair a damaged manifest', async () => {
      const text = given().node('cp1').read(SCHEDULER) ?? '';
      writeFileSync(file(`${MANIFESTS}/.new`), text.replace('--leader-elect=true', '--leader-elekt=true'));
      renameSync(file(`${MANIFESTS}/.new`), file(SCHEDULER));
      await eventually('kube-scheduler crashes', () => (given().node('cp1').pods()['kube-scheduler']?.starts ?? 0) > 2);
      await followStatus(/^cp1 kube-scheduler .*elekt/);
      expect(given().node('cp1').read(SCHEDULER)).toBe(text);
    });

    test('restore deleted manifests while the API is down', async () => {
      const deleted = ['etcd', 'kube-apiserver'];
      for (const name of deleted) renameSync(file(`${MANIFESTS}/${name}.yaml`), file(`${name}.yaml`));
      await eventually('both pods have terminated', () => !deleted.some(runs));
      await followStatus(/^cp1 .*manifests of etcd and kube-apiserver are missing/);
      expect(run(given().dir, ['status'], { status: 0 }).stdout).toContain('No problems found');
    });

    test('solve the problem if a node name is given instead of a plan', () => {
      const { stderr } = run(given().dir, ['apply', 'cp1', '--yes'], { status: 64 });
      expect(stderr).toContain('cp1 is a node, not a plan file\n  use `bootstrap apply --node cp1`');
      expect(run(given().dir, ['apply', '--node', 'cp1', '--yes'], { status: 0 }).stdout).toContain('nothing to do');
    });

    test('save a missing plan, which can then be applied', () => {
      const { stderr } = run(given().dir, ['apply', 'plan.json'], { status: 64 });
      const [, command = ''] = /`([^`]+)`/.exec(stderr) ?? [];
      run(given().dir, argumentsOf(command), { status: 0 });
      run(given().dir, ['apply', 'plan.json'], { status: 0 });
    });

    test('`reset` without arguments suggests `rollback`', () => {
      // three-nodes.test.ts runs the suggested command
      expect(run(given().dir, ['reset'], { status: 64 }).stderr).toContain('`bootstrap rollback`');
    });

    test('point to `status` if no API server responds, and `status` reports the unreachable node', async () => {
      await given().node('cp1').kill();
      const { stderr } = run(given().dir, ['token', 'create'], { status: 69 });
      expect(stderr).toMatch(/no apiserver .*\nSSH fails too: cp1: .+\n {2}`bootstrap status` shows more/s);
      const { stdout } = run(given().dir, ['status'], { status: 2 });
      expect(stdout.replaceAll(/\s+/g, ' ')).toMatch(/cp1: it is unreachable/);
    });
  },
);
