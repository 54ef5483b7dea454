import { readlinkSync } from 'node:fs';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { apply, makeBox, program, sample } from '../../support/node-box.ts';

const CERTIFICATE = '/var/lib/kubelet/pki/kubelet-client-current.pem';

test("on Ubuntu 25.10 with Rust coreutils, the kubelet's certificate becomes a link", async () => {
  const box = makeBox();
  onTestFinished(() => box.remove());
  // its `mv` follows the link for this comparison
  program(
    join(box.dir, 'bin/mv'),
    `[ "$1" != -fT ] || [ ! -L "$3" ] || [ ! "$3" -ef "$4" ] || { echo "mv: '$3' and '$4' are the same file" >&2; exit 1; }
exec /bin/mv "$@"`,
  );
  box.write(CERTIFICATE, 'certificate\n', 0o600);
  await apply(box.agent(), sample('one'));
  expect(readlinkSync(box.at(CERTIFICATE))).toBe('kubelet-client-bootstrap.pem');
  expect(box.read(CERTIFICATE)).toBe('certificate\n');
});
