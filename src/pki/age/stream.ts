import { createReadStream, readSync } from 'node:fs';
import { ReadableStream, TransformStream } from 'node:stream/web';
import { suggest } from '../../util/advice.ts';
import { BootstrapError, systemErrorCode } from '../../util/errors.ts';
import { openFile } from '../../util/open-file.ts';
import { AGE_FILE, decrypterFor, encrypterFor, type Identity } from './age.ts';

/** Age files that can be larger than memory. */

/** Consumes a part of a file; the writer waits for the promise. */
export type Take = (piece: Buffer) => Promise<void>;

/** Encrypts the pieces that `write` produces and passes them to `take`. Without recipients, they are passed unencrypted. */
export async function encrypting<T>(
  take: Take,
  recipients: readonly string[] | undefined,
  write: (take: Take) => Promise<T>,
): Promise<T> {
  if (!recipients) return write(take);

  const encrypter = await encrypterFor(recipients);
  const { readable, writable } = new TransformStream<Uint8Array, Uint8Array>();
  const writer = writable.getWriter();

  let takeError: unknown;
  const consumed = (async () => {
    for await (const piece of await encrypter.encrypt(readable)) {
      await take(Buffer.from(piece)).catch((error: unknown) => {
        takeError = error;
        throw error;
      });
    }
  })();

  const produced = write((piece) => writer.write(piece)).then(async (result) => {
    await writer.close();
    return result;
  });

  try {
    const [result] = await Promise.all([produced, consumed]);
    return result;
  } catch (error) {
    await writer.abort(error).catch(() => undefined);
    await Promise.allSettled([produced, consumed]);
    // if `take` fails, the next write fails too: report the original error
    throw takeError ?? error;
  }
}

/** The header of a file was decrypted, so the identity is right, but its content is damaged. */
export class DamagedAgeFile extends BootstrapError {}

/** Returns the user's identities. It may prompt for a passphrase. */
export type IdentitySource = () => Promise<readonly Identity[]>;

/**
 * Reads a file and decrypts it if it is encrypted, by `bootstrap` or `age`.
 * @param identities called only if the file is encrypted
 * @throws BootstrapError if no identity matches, or if the file is damaged
 */
export async function* readDecrypted(file: string, identities: IdentitySource): AsyncGenerator<Buffer> {
  const start = readStart(file);
  const pieces: AsyncIterable<Buffer> = createReadStream(file, { highWaterMark: 1 << 20 });
  if (!AGE_FILE.test(start)) {
    yield* pieces;
    return;
  }

  const decrypter = await decrypterFor(await identities());
  let isHeaderDecrypted = false;
  try {
    const isArmored = start.startsWith('-');
    const content = ReadableStream.from<Uint8Array>(isArmored ? withoutArmor(pieces) : pieces);
    const decrypted = await decrypter.decrypt(content);
    isHeaderDecrypted = true;
    for await (const piece of decrypted) yield Buffer.from(piece);
  } catch (cause) {
    const message = 'is not encrypted for your identity, or damaged';
    const hint = [
      'try a different identity with BOOTSTRAP_AGE_IDENTITY=FILE, such as an old pki/identity.age,',
      `or a different snapshot with ${suggest('bootstrap recover --from FILE')}`,
    ].join('\n  ');

    const isDamaged = isHeaderDecrypted && systemErrorCode(cause) === undefined;
    if (isDamaged) throw new DamagedAgeFile('failed', message, { file, cause, hint });
    throw new BootstrapError('failed', message, { file, cause, hint });
  }
}

/** Whether a file is encrypted, regardless of its name. */
export const isAgeFile = (file: string): boolean => AGE_FILE.test(readStart(file));

function readStart(file: string): string {
  using opened = openFile(file, 'r');
  const start = Buffer.alloc(64);
  return start.toString('latin1', 0, readSync(opened.descriptor, start, 0, start.length, 0));
}

/** Decodes an armored file line by line: every line except the last one contains complete base64 groups. */
async function* withoutArmor(pieces: AsyncIterable<Buffer>): AsyncGenerator<Buffer> {
  let rest = '';
  for await (const piece of pieces) {
    const lines = (rest + piece.toString('latin1')).split('\n');
    rest = lines.pop() ?? '';
    yield Buffer.from(lines.filter((line) => !line.startsWith('-')).join(''), 'base64');
  }
}
