/**
 * Rejects a rotation if the user's settings bypass it, for example a flag that points a component to a CA file of the
 * user's own.
 */

import { findPoolBypasses } from '../../directory/pools.ts';
import { AUTHORITY_PATHS } from '../../pki/inventory.ts';
import { commandOf, subjectsText } from '../../pki/rotation/phases.ts';
import { CHAIN, findIssuers } from '../../pki/trust/chain.ts';
import { certificatesIn, hasCertificate, shareAuthority } from '../../pki/x509/certificate.ts';
import type { TrustBypass } from '../../render/check/trust.ts';
import { draftCluster } from '../../render/draft-node.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError, describeDiagnostic, uniqueDiagnostics } from '../../util/errors.ts';
import type { RotationRun } from './context.ts';

/**
 * Call it only before the first phase: a rotation in progress must be able to finish, and only warns of these settings.
 * @throws BootstrapError `refused` if a component would keep using the old CA or key, or lose it too early
 */
export async function rejectTrustBypasses(run: RotationRun): Promise<void> {
  const { cluster, context } = run.config;
  const { subjects, acceptLosses } = run.settings;
  const all = [
    ...draftCluster(cluster, context, true).flatMap(({ bypasses }) => bypasses),
    ...(await findPoolBypasses(run.workspace, run.config)),
  ];
  // a bypass with `own` uses a file of the user, who can update it in each phase. So it blocks only if the file may depend
  // on the rotated CA, and --accept-losses is not given. All other bypasses of a rotated CA or key block
  const breaking = all.filter(
    (each) => each.subject && subjects.includes(each.subject) && (!each.own || (!acceptLosses && isBound(run, each))),
  );
  if (!breaking.length) return;

  const lines = uniqueDiagnostics(breaking.map(({ warning }) => warning)).map(describeDiagnostic);
  const title = `the rotation of ${subjectsText(subjects)} was not started, because these settings would break it:`;
  const fix = `change them, run ${suggest('bootstrap apply')} or deliver the new files, and run the same command again`;
  const hints = [fix];
  // without the pause, --accept-losses would also skip the checks for clients that lose access
  const start = `--accept-losses --pause-before ${subjects.includes('service-account') ? 'sign' : 'issue'}`;
  if (breaking.every(({ own }) => own))
    hints.push(
      `If these files need no update, or you update them yourself, start with ${start}, and resume without these options`,
    );
  const others = subjects.filter((subject) => !breaking.some((each) => each.subject === subject));
  if (others.length) hints.push(`To rotate only the other CAs, run ${suggest(commandOf(others))}`);
  throw new BootstrapError('refused', [title, ...lines].join('\n  '), { hint: hints.join('. ') });
}

/** Whether a file of the user may depend on the rotated CA. */
function isBound({ store }: RotationRun, { subject, own }: TrustBypass): boolean {
  // without certificates to inspect, assume that it does
  if (!own?.certificates.length || !subject || subject === 'service-account') return true;

  const read = (file: string) => certificatesIn(store.read(file)?.text ?? '');
  const ca = read(`${AUTHORITY_PATHS[subject]}.crt`);
  if (shareAuthority(own.certificates, ca) || findIssuers(own.certificates, ca).length) return true;

  // its certificates are not from that CA. If the cluster's own certificates depend on the file (`isVital`), their issuer
  // must stay in the bundle. The rotation keeps the CAs that the user has added there, except for the issuers of the old CA
  const bundle = read(`${AUTHORITY_PATHS[subject]}-bundle.crt`);
  const removed = findIssuers(ca, [...bundle, ...read(CHAIN)]);
  const kept = bundle.filter((each) => !hasCertificate(removed, each));
  return own.isVital && !findIssuers(own.certificates, kept).length;
}

/** @throws BootstrapError `refused` if another program signs the tokens, or if the new key would sign before the user has published it */
export function rejectOutsideTokenKeys({ config: { cluster }, settings }: RotationRun): void {
  if (!settings.subjects.includes('service-account')) return;

  const args = cluster.controlPlaneNodes.flatMap(({ apiServer }) => apiServer.extraArgs);
  const flag = (name: string) => args.find((arg) => arg.name === name)?.values?.[0];
  const signer = flag('service-account-signing-endpoint');
  if (signer)
    throw new BootstrapError(
      'refused',
      `the API servers do not use sa.key: the signer at ${signer} signs their tokens`,
      {
        hint: 'rotate the key of that signer',
      },
    );

  const published = [flag('service-account-jwks-uri'), flag('service-account-issuer')].find((url) => {
    const host = URL.parse(url ?? '')?.hostname;
    return host && !host.startsWith('kubernetes.default') && host !== cluster.endpoint?.host;
  });
  if (!published || settings.pauseBefore === 'trust' || settings.pauseBefore === 'sign') return;

  const message = `outside services get the public keys from ${published}, and reject tokens of a key that is not published there`;
  const hint =
    'start with `--pause-before sign`. Then publish the output of `kubectl get --raw /openid/v1/jwks`, unless that address serves it from the API, and resume without the option';
  throw new BootstrapError('refused', message, { hint });
}
