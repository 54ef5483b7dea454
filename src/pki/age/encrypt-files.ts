import { type AtomicFile, notWrittenCorrectly, removeFiles, writeFilesAtomic } from '../../util/atomic-file.ts';
import { AGE_SUFFIX, readStored } from '../store.ts';
import { encryptTexts, type Identity, open, recipientsOf } from './age.ts';

/**
 * Encrypts secret files for these recipients. No file is replaced or removed before all new ones were decrypted and read back.
 * @param files paths without `.age`
 * @param earlierCopy an earlier text of an encrypted file. It is used again if it is still right: each encryption gives other bytes,
 * which git would show as a change
 */
export async function encryptFiles(
  files: readonly string[],
  recipients: readonly string[],
  identities: readonly Identity[],
  earlierCopy?: (path: string) => string | undefined,
): Promise<void> {
  const encrypt = async (file: string): Promise<AtomicFile> => {
    const path = file + AGE_SUFFIX;
    const text = readStored(file)?.text ?? '';
    const isRight = async (copy: string) =>
      isSameSet(recipientsOf(copy), recipients) && (await open(copy, identities)) === text;

    const earlier = earlierCopy?.(path);
    if (earlier && (await isRight(earlier))) return { path, content: earlier, mode: 0o600 };

    const [content = ''] = await encryptTexts([text], recipients);
    if (!(await isRight(content))) throw notWrittenCorrectly(path);
    return { path, content, mode: 0o600 };
  };

  await writeFilesAtomic(await Promise.all(files.map(encrypt)), { readBack: true });
  await removeFiles(files);
}

const isSameSet = (a: readonly string[], b: readonly string[]): boolean =>
  a.every((each) => b.includes(each)) && b.every((each) => a.includes(each));
