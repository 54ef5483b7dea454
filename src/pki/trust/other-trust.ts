import { suggest } from '../../util/advice.ts';
import { type Diagnostic, warning } from '../../util/errors.ts';
import { shellQuoted } from '../../util/posix-quote.ts';
import { listed } from '../../util/text.ts';
import { AUTHORITY_PATHS } from '../inventory.ts';
import { JOURNAL } from '../rotation/journal.ts';
import { CAS } from '../rotation/phases.ts';
import type { PkiReading } from '../stored.ts';
import { certificatesIn, hasCertificate, shareAuthority, subjectText } from '../x509/certificate.ts';
import { CHAIN, findIssuers } from './chain.ts';

/**
 * Warns about each bundle that trusts more than the cluster's own CA, such as a company's root, and explains how to remove that.
 * @param store without the overlay of a rotation
 */
export function warnAboutOtherTrust(store: PkiReading): readonly Diagnostic[] {
  // a rotation needs the bundles, and reports at its start which of these CAs it removes
  if (store.read(JOURNAL)) return [];

  const read = (file: string) => certificatesIn(store.read(file)?.text ?? '');
  return CAS.flatMap((name) => {
    const path = AUTHORITY_PATHS[name];
    const own = read(`${path}.crt`);
    const others = read(`${path}-bundle.crt`).filter((each) => !shareAuthority([each], own));
    if (!own.length || !others.length) return [];

    const issuers = findIssuers(own, [...others, ...read(CHAIN)]);
    const bundle = shellQuoted(store.shown(`${path}-bundle.crt`));
    const chain = shellQuoted(store.shown(CHAIN));
    // clients that use OpenSSL still need the issuers of the cluster CA, so these move to the chain file
    const keepsIssuers = name === 'kubernetes' && others.some((each) => hasCertificate(issuers, each));
    const commands = [keepsIssuers ? `cat ${bundle} >>${chain} && rm ${bundle}` : `rm ${bundle}`, 'bootstrap apply'];
    // this ConfigMap has copies of the cluster CA and the front-proxy CA; the API servers create it again
    if (name !== 'etcd') commands.push('kubectl delete configmap extension-apiserver-authentication -n kube-system');

    const names = listed(others.map(subjectText), others.length);
    const steps = commands.map((each) => suggest(each)).join(', then ');
    return warning(
      `${bundle}: trusts ${names}, so the cluster also accepts client certificates from there, and from every CA below`,
      `to accept only clients of the CA ${name}, run ${steps}`,
    );
  });
}
