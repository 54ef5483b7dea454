/**
 * Runs skopeo, the external program that copies and inspects container images, and turns its failures into our errors.
 */

import type { Run } from '../../session/run.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError } from '../../util/errors.ts';
import { PROGRAM_STATUS, runProgram } from '../../util/run-program.ts';
import { sha256 } from '../../util/sha256.ts';

const LOGIN_HINT = 'if the registry requires a login, run `skopeo login` first';

/**
 * Copies an image from its registry. skopeo verifies the content against a digest in `from`.
 * @throws BootstrapError if that fails, or skopeo is missing
 */
export async function skopeoCopy(run: Run, from: string, to: string, options: readonly string[]): Promise<void> {
  const { problem } = await skopeo(run, ['copy', '--quiet', '--retry-times', '3', ...options, `docker://${from}`, to]);
  if (problem === undefined) return;
  throw new BootstrapError('failed', `cannot copy ${from} to ${to.replace('docker://', '')}: ${problem}`, {
    hint: `run the command again to continue; ${LOGIN_HINT}`,
  });
}

/**
 * The digest of an image in its registry: that of its index, if it has several architectures.
 * @throws BootstrapError if the registry does not provide it, or skopeo is missing
 */
export async function skopeoDigest(run: Run, image: string): Promise<string> {
  // without --raw, skopeo fails if the image does not exist for the system that it runs on
  const { stdout, problem } = await skopeo(run, ['inspect', '--raw', '--retry-times', '3', `docker://${image}`]);
  if (problem === undefined) return `sha256:${sha256(stdout)}`;
  throw new BootstrapError('failed', `cannot get the digest of ${image}: ${problem}`, {
    hint: `if the registry is your mirror, copy the image there with ${suggest('bootstrap images mirror')}; ${LOGIN_HINT}`,
  });
}

async function skopeo({ signal }: Run, args: readonly string[]): Promise<{ stdout: Buffer; problem?: string }> {
  const { status, stdout, stderr } = await runProgram(['skopeo', ...args], { signal });
  if (status === 0) return { stdout };
  if (status === PROGRAM_STATUS.notFound)
    throw new BootstrapError('failed', 'skopeo is not installed, which reads and copies images', {
      hint: 'install the package `skopeo` on this machine, and run the command again',
    });

  // its last log line: time="…" level=fatal msg="…"
  const problem = stderr
    .toString()
    .trim()
    .replace(/^.* msg="(.*)"$/s, '$1')
    .replaceAll('\\"', '"')
    // `skopeo inspect` begins every error with this
    .replace(/^Error parsing image name "[^"]*": /, '');
  return { stdout, problem };
}
