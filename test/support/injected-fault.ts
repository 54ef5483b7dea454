import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { emptyDir } from './cli.ts';
import { read } from './manual.ts';

/** The environment of a Node.js process that runs this statement whenever it calculates a hash. */
export function withFault(statement: string): NodeJS.ProcessEnv {
  const file = join(emptyDir(), 'fault.cjs');
  const patch = `const crypto = require('node:crypto');
    const { createHash } = crypto;
    crypto.createHash = (...args) => { ${statement}; return createHash(...args); };`;
  writeFileSync(file, patch);
  return { ...process.env, NODE_OPTIONS: `--require ${file}` };
}

/** The source line that the first frame of our code in a stack trace points to. */
export function firstSourceLine(trace: string): string | undefined {
  const [, file, line] = /(src\/\S+\.ts):(\d+):\d+/.exec(trace) ?? [];
  return file && read(file).split('\n')[Number(line) - 1];
}
