/** Reads the user's own CAs for `certs rotate-ca`, which then rotates to them instead of generating new ones. */

import { readFileSync } from 'node:fs';
import type { Cluster } from '../../config/cluster.ts';
import { decodeText } from '../../config/read/read-file.ts';
import { pkiInventory } from '../../pki/inventory.ts';
import { type NamedText, readNewAuthority } from '../../pki/rotation/new-authority.ts';
import type { Subject } from '../../pki/rotation/phases.ts';
import type { GivenAuthority } from '../../pki/trust/given-authority.ts';
import { BootstrapError, systemErrorReason } from '../../util/errors.ts';

export type NewCaOptions = Partial<Readonly<Record<'newCa' | 'newCaKey', readonly string[] | undefined>>>;

/**
 * The CAs of `--new-ca` and `--new-ca-key`.
 * @throws BootstrapError `usage` if one cannot be used
 */
export function readNewCaOptions(
  cluster: Cluster,
  subjects: readonly Subject[],
  { newCa = [], newCaKey = [] }: NewCaOptions,
): readonly GivenAuthority[] {
  const certificates = readFilesByCa('--new-ca', newCa, subjects);
  const keys = readFilesByCa('--new-ca-key', newCaKey, subjects);
  const withoutCertificate = [...keys.keys()].find((name) => !certificates.has(name));
  if (withoutCertificate)
    throw new BootstrapError(
      'usage',
      `--new-ca-key ${withoutCertificate}: also needs the certificate, --new-ca ${withoutCertificate}=FILE`,
    );

  const inventory = pkiInventory(cluster);
  try {
    return inventory.authorities.flatMap((entry) => {
      const file = certificates.get(entry.name);
      return file ? readNewAuthority(entry, inventory, file, keys.get(entry.name)) : [];
    });
  } catch (error) {
    if (!(error instanceof BootstrapError)) throw error;
    // the files come from options, so any problem with them is a usage error
    const { message, hint, diagnostics } = error;
    throw new BootstrapError('usage', message, { diagnostics, ...(hint && { hint }) });
  }
}

/** The files that these options name. */
export const newCaFiles = ({ newCa = [], newCaKey = [] }: NewCaOptions): readonly string[] =>
  [...newCa, ...newCaKey].map((value) => value.slice(value.indexOf('=') + 1));

/** @param values such as `etcd=new-ca.crt` */
function readFilesByCa(option: string, values: readonly string[], subjects: readonly Subject[]) {
  const files = new Map<Subject, NamedText>();
  for (const value of values) {
    const [, name, file] = /^([^=]*)=(.*)$/s.exec(value) ?? [];
    const subject = subjects.find((each) => each === name);
    if (!subject || !file) {
      const what = `${option} ${value}: must be NAME=FILE, with the name of a CA that is being rotated`;
      throw new BootstrapError('usage', what, { hint: `for example ${option} ${subjects[0]}=FILE` });
    }
    if (files.has(subject)) throw new BootstrapError('usage', `${option} ${subject}: is given twice`);

    try {
      files.set(subject, { name: file, text: decodeText(readFileSync(file)) });
    } catch (error) {
      throw new BootstrapError('usage', `${file}: cannot be read: ${systemErrorReason(error)}`);
    }
  }
  return files;
}
