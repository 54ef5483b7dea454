import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { expect, test } from 'vitest';
import { encode } from '../../../src/output/user-data/formats/encode.ts';
import { PROVIDERS } from '../../../src/output/user-data/providers.ts';
import { needTool } from '../../support/tools.ts';
import { SCRIPTS } from '../../support/user-data-machine.ts';

const DECOMPRESS = `import sys
from cloudinit.util import decomp_gzip
sys.stdout.buffer.write(decomp_gzip(sys.stdin.buffer.read(), quiet=False, decode=False))`;

test.runIf(needTool('cloud-init'))(
  'cloud-init reads a document that fits only if its payload is compressed apart',
  () => {
    const payload = createHash('shake256', { outputLength: 8000 }).digest('base64');
    const document = Buffer.from(`#cloud-config\n${SCRIPTS.install}\ncontent: H4sI${payload}\n`);
    const within = (limit: number) => encode(document, { ...PROVIDERS.aws, limit }, 'gzip', 'cloud-config');

    const usual = within(99_999);
    const split = within(usual.counted - 1);
    expect(split.counted).toBeLessThan(usual.counted);
    expect(execFileSync('/usr/bin/python3', ['-c', DECOMPRESS], { input: split.content }).equals(document)).toBe(true);
  },
);
