import { suggest } from '../../util/advice.ts';
import { type Diagnostic, errorAt } from '../../util/errors.ts';
import { asText, at, type Tree } from '../tree.ts';

/** Reports a document of another program in place of a cluster file. */
export function wrongFileKind(documents: readonly Tree[]): Diagnostic | undefined {
  const document = documents.find((each) => at(each, ['kind']));
  const [apiVersion, kind] = ['apiVersion', 'kind'].map((field) => asText(at(document, [field])));
  if (!apiVersion || !kind || apiVersion.startsWith('bootstrap/')) return undefined;

  const hint = apiVersion.startsWith('kubeadm.')
    ? `${suggest('bootstrap init --from-kubeadm FILE')} converts it`
    : undefined;
  return errorAt(
    document,
    `is ${/^[AEIO]/.test(kind) ? 'an' : 'a'} ${kind} of ${apiVersion}, not a cluster file`,
    hint,
  );
}
