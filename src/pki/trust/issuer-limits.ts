import { manualPage } from '../../util/advice.ts';
import { type Diagnostic, warning } from '../../util/errors.ts';
import { judgeIssuers } from '../checks/judge.ts';
import type { PkiInventory } from '../inventory.ts';
import { NEW } from '../rotation/journal.ts';
import type { PkiReading } from '../stored.ts';
import { certificatesIn, subjectText, uniqueCertificates } from '../x509/certificate.ts';
import { CHAIN } from './chain.ts';

/** Warns if the issuers of the current or the next cluster CA do not allow the certificates of the API servers. */
export function warnAboutIssuers({ leaves }: PkiInventory, store: PkiReading): readonly Diagnostic[] {
  const read = (file: string) => certificatesIn(store.read(file)?.text ?? '');
  const known = [`${NEW}/ca-chain.crt`, CHAIN, 'ca-bundle.crt', 'ca.crt'].flatMap(read);
  const servers = leaves.filter(({ use }) => 'leaf' in use && use.leaf === 'apiserver');
  const authorities = ['ca.crt', `${NEW}/ca.crt`].flatMap((file) => read(file).slice(0, 1));

  return uniqueCertificates(authorities).flatMap((ca) =>
    judgeIssuers(ca, known, servers).map(({ issuer, message }) =>
      warning(
        `${subjectText(issuer)}, an issuer of the cluster CA ${subjectText(ca)}, ${message}. kubectl works, but clients that use OpenSSL, such as Python's, can reject the API server`,
        `use a CA from an issuer without this limit (${manualPage('docs/guides/company-ca.md')})`,
      ),
    ),
  );
}
