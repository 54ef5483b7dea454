import { createRequire } from 'node:module';
import { tuneV8 } from '../src/cli/entry/load-program.ts';

// Runs before each test file. With `require`, the keys are set up only once in a process.
createRequire(import.meta.url)('./support/quick-rsa.cjs');
tuneV8();
