import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { put } from './external-ca.ts';
import { openssl } from './pki-tools.ts';

export interface CertificateForm {
  /** The name of the issuing CA; self-signed without it. */
  readonly by?: string;
  /** The name of an existing key; otherwise a new one is generated. */
  readonly key?: string;
  readonly keyOptions?: readonly string[];
  readonly subject?: string;
  readonly days?: number;
  /** Lines of OpenSSL's configuration. */
  readonly extensions?: readonly string[];
  /** For `openssl x509`. */
  readonly options?: readonly string[];
}

export const P256 = ['-algorithm', 'EC', '-pkeyopt', 'ec_paramgen_curve:P-256'];
export const IS_CA = 'basicConstraints=critical,CA:TRUE';

/** The PKI of a company, made by OpenSSL in a directory. Certificates and keys are identified by their names there. */
export function companyPki(dir: string) {
  const path = (file: string) => join(dir, file);
  const read = (...files: readonly string[]) => files.map((file) => readFileSync(path(file), 'utf8')).join('');
  /** @returns the path of the certificate */
  const issue = (name: string, form: CertificateForm = {}) => {
    const { by, key = name, subject = `/CN=${name}`, days = 900, extensions = [IS_CA], options = [] } = form;
    put(path(`${name}.ext`), extensions.join('\n'));
    if (!form.key) openssl(['genpkey', ...(form.keyOptions ?? P256), '-out', path(`${key}.key`)]);
    const request = openssl(['req', '-new', '-key', path(`${key}.key`), '-subj', subject]);
    const signer = by ? ['-CA', path(`${by}.crt`), '-CAkey', path(`${by}.key`)] : ['-key', path(`${key}.key`)];
    const contents = ['-days', String(days), ...(extensions.length ? ['-extfile', path(`${name}.ext`)] : [])];
    openssl(['x509', '-req', ...signer, ...contents, ...options, '-out', path(`${name}.crt`)], request);
    return path(`${name}.crt`);
  };
  /** Concatenates files. @returns the path of the result */
  const concat = (target: string, ...files: readonly string[]) => {
    put(path(target), read(...files));
    return path(target);
  };
  return { path, read, issue, concat };
}
