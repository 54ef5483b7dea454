import { tuneV8 } from '../../src/cli/entry/load-program.ts';

// Runs before each test file.
tuneV8();
