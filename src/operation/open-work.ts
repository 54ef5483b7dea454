import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { REPLACEMENT } from '../pki/records/replacement.ts';
import { JOURNAL } from '../pki/rotation/journal.ts';

/** Whether a rotation or the replacement of a machine has begun. The commands that are its steps must not wait for an exception. */
export const hasOpenWork = (dir: string): boolean =>
  [JOURNAL, REPLACEMENT].some((name) => existsSync(join(dir, 'pki', name)));
