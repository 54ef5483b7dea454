/** Checks the loopback certificate of kube-apiserver. It exists only in memory, so only a restart renews it. */

import { day } from '../../pki/checks/life.ts';
import type { Certificate } from '../../pki/x509/certificate.ts';
import { DAY_MS } from '../../util/time-units.ts';
import { type Finding, finding } from '../causes/table.ts';
import type { NodeState } from '../state/node-state.ts';

/** For this server name, kube-apiserver presents the certificate that it has issued at its start, for its requests to itself. */
export const LOOPBACK_NAME = 'apiserver-loopback-client';

/** How long before the restart or the expiration it is reported. */
const NOTICE_MS = 60 * DAY_MS;

/** Whether this is really the loopback certificate. A proxy in front of the API server would present a different one. */
const isLoopback = (certificate: Certificate | undefined): certificate is Certificate =>
  certificate?.x509.subject.includes(LOOPBACK_NAME) === true;

export function loopbackFindings({ node, loopback }: NodeState, now: number): readonly Finding[] {
  if (!isLoopback(loopback) || loopback.notAfter - now > NOTICE_MS) return [];
  return [
    finding('warning', 'loopback-ending', { date: day(loopback.notAfter) }, { node, component: 'kube-apiserver' }),
  ];
}

/**
 * Announces that a node will restart its API server, when a third of the loopback certificate's validity is left. Nodes that
 * extend their own certificates (`isExtendable`) do so in `renew_loopback` (templates/node/parts/extend.sh). It is meant for a
 * cluster's only API server, whose restart interrupts the API.
 */
export function loopbackNotes({ node, loopback, certificates }: NodeState, now: number): readonly string[] {
  if (!isLoopback(loopback) || !certificates.some(({ isExtendable }) => isExtendable)) return [];

  const restart = loopback.notAfter - (loopback.notAfter - loopback.notBefore) / 3;
  const text = `kube-apiserver on ${node} restarts on ${day(restart)} to renew its loopback certificate, unless you restart it before`;
  return restart - now > NOTICE_MS ? [] : [text];
}
