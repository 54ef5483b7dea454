import { fileURLToPath } from 'node:url';
import { runVersions } from './run.ts';

try {
  const root = fileURLToPath(new URL('../../..', import.meta.url));
  const { status, output } = await runVersions(process.argv.slice(2), root, Date.now());
  console.log(output);
  process.exitCode = status;
} catch (error) {
  console.error(`error: ${error instanceof Error ? error.message : error}`);
  process.exitCode = 1;
}
