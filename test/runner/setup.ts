import * as fc from 'fast-check';
import { afterAll, beforeEach, expect } from 'vitest';
import { forgetChanges } from '../../src/util/changed.ts';
import { SEED } from '../support/random.ts';
import { isProvenBefore } from './skipped-tests.ts';

fc.configureGlobal({ seed: SEED });

// All files of a worker share its process (`isolate: false`): what one leaves behind fails another one, far away.
const state = () => ({ cwd: process.cwd(), umask: process.umask(), env: { ...process.env } });
const found = state();
afterAll(() => expect(state(), 'a test file leaves the process as it found it').toEqual(found));

// each test is a new command
beforeEach(forgetChanges);

beforeEach(({ task, skip }) => {
  if (isProvenBefore(task.file.name, task.fullTestName)) skip('`npm test` has just passed it');
});

// `ps` and profilers show which file a worker runs
process.title = `vitest ${expect.getState().testPath?.replace(/.*\/test\//, '')}`;
