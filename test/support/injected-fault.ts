import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { emptyDir } from './cli.ts';
import { read } from './manual.ts';

function withPreload(code: string): NodeJS.ProcessEnv {
  const file = join(emptyDir(), 'fault.cjs');
  writeFileSync(file, code);
  return { ...process.env, NODE_OPTIONS: `--require ${file}` };
}

/** The environment of a Node.js process that runs this statement whenever it calculates a hash. */
export function withFault(statement: string): NodeJS.ProcessEnv {
  return withPreload(`const crypto = require('node:crypto');
    const { createHash } = crypto;
    crypto.createHash = (...args) => { ${statement}; return createHash(...args); };`);
}

/** The environment of a Node.js process that is killed as soon as it has created a matching file or directory. */
export function withKillAfter(path: RegExp): NodeJS.ProcessEnv {
  return withPreload(`const fs = require('node:fs');
    for (const [name, target] of Object.entries({ openSync: 0, mkdirSync: 0, linkSync: 1, renameSync: 1 })) {
      const original = fs[name];
      fs[name] = (...args) => {
        const isNew = ${path}.test(args[target]) && !fs.existsSync(args[target]);
        const result = original(...args);
        if (isNew) process.kill(process.pid, 'SIGKILL');
        return result;
      };
    }`);
}

/** The source line that the first frame of our code in a stack trace points to. */
export function firstSourceLine(trace: string): string | undefined {
  const [, file, line] = /(src\/\S+\.ts):(\d+):\d+/.exec(trace) ?? [];
  return file && read(file).split('\n')[Number(line) - 1];
}
