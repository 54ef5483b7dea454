import { expect, onTestFinished, test, vi } from 'vitest';
import { processIo } from '../../src/cli/io.ts';
import { withRun } from '../../src/cli/run.ts';
import type { Run } from '../../src/session/run.ts';
import { warning } from '../../src/util/errors.ts';

/** The lines that a workflow prints without a terminal. */
async function linesOf(work: (run: Run) => void, { verbose = false } = {}): Promise<readonly string[]> {
  const lines: string[] = [];
  const stream = { write: (text: string) => lines.push(text.trimEnd()) };
  const place = { stdin: stream, stdout: stream, stderr: stream, argv: [], env: {} } as unknown as NodeJS.Process;
  await withRun(processIo({ verbose }, place), { command: 'bootstrap apply' }, async (run) => work(run));
  return lines;
}

test.each<[string, (run: Run) => void]>([
  ['a passed test', (run) => run.note('has passed the smoke test', 'cp1')],
  ['a warning', (run) => run.warn('the disk is slow')],
  ['a warning about a file', (run) => run.onEvent({ kind: 'diagnostics', diagnostics: [warning('it is unused')] })],
  ['the order of the nodes', (run) => run.onEvent({ kind: 'order', nodes: ['cp1', 'cp2'], allAtOnce: false })],
  ['an installation', (run) => run.onEvent({ kind: 'activated', node: 'cp1', files: 12, kubelet: 'restart' })],
  ['a skipped check', (run) => run.onEvent({ kind: 'unchecked', node: 'cp1', what: ['its pods'] })],
])('%s is printed once, and each time with --verbose', async (_, report) => {
  const twice = (run: Run) => [run, run].forEach(report);

  expect(await linesOf(twice)).toHaveLength(1);
  expect(await linesOf(twice, { verbose: true })).toHaveLength(2);
});

test('a note is printed for each node, and in each phase of a rotation', async () => {
  const lines = await linesOf((run) => {
    for (const node of ['w1', 'cp1', 'w1']) run.note('restarts', node);
    run.onEvent({ kind: 'phase', phase: 'distrust', text: 'begins', isVerified: false });
    run.note('restarts', 'w1');
  });

  expect(lines).toEqual(['w1  restarts', 'cp1  restarts', 'distrust: begins', 'w1   restarts']);
});

test('a long wait prints a reminder each minute', async () => {
  const clock = vi.spyOn(performance, 'now').mockReturnValue(0);
  onTestFinished(() => clock.mockRestore());

  const lines = await linesOf((run) => {
    for (let seconds = 0; seconds < 100; seconds++) {
      clock.mockReturnValue(seconds * 1000);
      run.onEvent({ kind: 'readiness', node: 'cp1', pending: ['etcd'] });
    }
  });

  expect(lines).toEqual(['cp1  waiting for etcd', 'cp1  waiting for etcd (60 s since the start)']);
});

test.each([
  [{ code: 'unchecked', message: 'cannot connect' }, 'cp1  waiting: cannot connect'],
  [{ code: 'starting', component: 'etcd', message: 'is not ready' }, 'cp1  waiting for etcd: is not ready'],
] as const)('only the name of something follows "waiting for": %o', async (check, line) => {
  const clock = vi.spyOn(performance, 'now').mockReturnValue(0);
  onTestFinished(() => clock.mockRestore());

  const lines = await linesOf((run) => {
    for (const seconds of [0, 20]) {
      clock.mockReturnValue(seconds * 1000);
      run.onEvent({ kind: 'readiness', node: 'cp1', pending: [check] });
    }
  });

  expect(lines).toEqual([line]);
});

test('created objects are listed only with --verbose, and deleted ones always', async () => {
  const report = (run: Run) => {
    run.onEvent({ kind: 'object', object: 'Namespace a', what: 'created', isDetail: true });
    run.onEvent({ kind: 'object', object: 'Namespace b', what: 'deleted' });
  };

  expect(await linesOf(report)).toEqual(['Namespace b deleted']);
  expect(await linesOf(report, { verbose: true })).toEqual(['Namespace a created', 'Namespace b deleted']);
});
