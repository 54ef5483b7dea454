import { join } from 'node:path';
import { runVersions } from './run.ts';

/** `npm run versions`: compares the default versions of Kubernetes and its components with upstream's releases. */

try {
  const root = join(import.meta.dirname, '../../..');
  const { status, output } = await runVersions(process.argv.slice(2), root, Date.now());
  console.log(output);
  process.exitCode = status;
} catch (error) {
  console.error(`error: ${error instanceof Error ? error.message : error}`);
  process.exitCode = 1;
}
