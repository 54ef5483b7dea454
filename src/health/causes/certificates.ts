/**
 * Rows of the table of causes (`table.ts`) about certificates that expire, are not valid yet, or are not in use. Each row turns the
 * evidence of a check into a message and a hint; `cause.ts` explains the fields.
 */

import { lifeInWords } from '../../pki/checks/life.ts';
import { type ExternalRenewal, externalRenewalAdvice } from '../../render/credentials/external-etcd.ts';
import { onNode, suggest } from '../../util/advice.ts';
import { listed } from '../../util/text.ts';
import { cause, type Part } from './cause.ts';

interface Certificates {
  readonly names: readonly string[];
  /** The time until the first certificate expires; negative if it has expired. */
  readonly leftMs: number;
  /** They expire together with their CA, so renewing them does not help. */
  readonly expireWithCa: boolean;
  /** The kubelet has requested them, and should have renewed them. */
  readonly areOfKubelet: boolean;
  /** Set for a certificate of an external etcd, which bootstrap cannot issue. */
  readonly external?: { readonly renewal: ExternalRenewal; readonly path: string } | undefined;
}

const subject = ({ names }: Certificates): string =>
  `the ${names.length === 1 ? 'certificate' : 'certificates'} ${listed(names)}`;

const renewalAdvice = ({ expireWithCa }: Certificates): string =>
  expireWithCa
    ? `their CA expires, and renewing them does not replace it: plan a CA rotation with ${suggest('bootstrap certs rotate-ca')}`
    : `${suggest('bootstrap apply')} renews certificates that expire soon, and installs them`;

const externalAdvice = ({ external }: Certificates): string | undefined =>
  external && externalRenewalAdvice(external.renewal, external.path);

const needsExternalCa = ({ external }: Certificates): boolean => external !== undefined && external.renewal !== 'apply';

const restartCommand = (component: string | undefined): string =>
  component === 'kubelet'
    ? '`systemctl restart kubelet`'
    : `\`crictl stop $(crictl ps -q --name ${component})\` (the kubelet restarts it)`;

/** The parts that fail with an invalid certificate. */
const CERTIFICATE_USERS: readonly Part[] = [
  'kubelet',
  'etcd',
  'kube-apiserver',
  'kube-controller-manager',
  'kube-scheduler',
  'node',
  'endpoint',
];

export const CERTIFICATE_CAUSES = {
  'certificates-expired': cause<{
    readonly nodes: readonly string[];
    readonly names: readonly string[];
    readonly agoMs: number;
  }>({
    code: 'certificate-expired',
    message: ({ nodes, names, agoMs }) =>
      `certificates of ${listed(nodes, 5)} have expired, the first ${lifeInWords(agoMs)} ago: ${listed(names, 5)}`,
    hint: () =>
      `${suggest('bootstrap apply')} issues new ones and installs them on all control-plane nodes in parallel, without restarting pods; change nothing else before, and do not remove etcd members or data`,
    action: 'plan',
    breaks: CERTIFICATE_USERS,
  }),
  'certificate-expired': cause<Certificates>({
    code: 'certificate-expired',
    message: (evidence) => `${subject(evidence)} expired ${lifeInWords(evidence.leftMs)} ago`,
    // An expired CA needs no advice here: with one in the cluster directory, `status` fails before its checks.
    hint: (evidence) =>
      externalAdvice(evidence) ?? `${suggest('bootstrap apply')} renews expired certificates, and installs them`,
    action: (evidence) => (needsExternalCa(evidence) ? undefined : 'plan'),
    breaks: ({ external }) => (external ? ['etcd'] : CERTIFICATE_USERS),
  }),
  // With `spec.pki.extendOnNodes`, a timer on each control-plane node extends the validity of that node's certificates.
  'extension-failed': cause<{ readonly why: string }>({
    code: 'certificate-extension',
    message: ({ why }) => `it cannot extend its certificates: ${why}`,
    hint: (_, { node }) =>
      `\`systemctl start bootstrap-extend.timer bootstrap-extend\` ${onNode(node)} tries again; \`journalctl -u bootstrap-extend\` there shows details`,
  }),
  'extension-missing': cause({
    code: 'certificate-extension',
    message: () => 'its certificates were issued with spec.pki.extendOnNodes, but it lacks the timer that extends them',
    hint: () => `${suggest('bootstrap apply')} installs what the cluster file says`,
    action: 'plan',
  }),
  'loopback-ending': cause<{ readonly date: string }>({
    code: 'certificate-in-memory',
    message: ({ date }) =>
      `it fails on ${date}, when the certificate that it has issued for itself at its start expires`,
    hint: (_, { node }) =>
      `while the other API servers are ready, run ${restartCommand('kube-apiserver')} ${onNode(node)}`,
  }),
  'certificate-not-yet-valid': cause<Certificates>({
    code: 'certificate-not-yet-valid',
    message: (evidence) => `${subject(evidence)} ${evidence.names.length === 1 ? 'is' : 'are'} not valid yet`,
    hint: () => 'check the clocks of this machine and of the machine that issued it',
    breaks: CERTIFICATE_USERS,
  }),
  'certificate-ending': cause<Certificates>({
    code: 'certificate-ending',
    message: (evidence) =>
      `${subject(evidence)} ${evidence.names.length === 1 ? 'expires' : 'expire'} in ${lifeInWords(evidence.leftMs)}`,
    hint: (evidence, { node }) => {
      if (evidence.areOfKubelet && !evidence.expireWithCa)
        return `the kubelet should have renewed it: \`journalctl -u kubelet -g certificate\` ${onNode(node)} shows why it has not`;
      return externalAdvice(evidence) ?? renewalAdvice(evidence);
    },
    action: (evidence) =>
      evidence.expireWithCa || evidence.areOfKubelet || needsExternalCa(evidence) ? undefined : 'plan',
  }),
  'certificate-in-memory': cause<{ readonly port: number; readonly path: string; readonly leftMs: number }>({
    code: 'certificate-in-memory',
    message: ({ port, path, leftMs }) => {
      const end = leftMs <= 0 ? `expired ${lifeInWords(-leftMs)} ago` : `expires in ${lifeInWords(leftMs)}`;
      return `on port ${port}, it still uses an old certificate, which ${end}; ${path} contains a different one`;
    },
    hint: (_, { node, component }) =>
      `it reloads the file within a minute; if it does not, ${restartCommand(component)} ${onNode(node)}`,
  }),
  'kubelet-certificate': cause<{ readonly why: string; readonly hint: string }>({
    code: 'kubelet-certificate',
    message: ({ why }) => `API servers cannot verify its certificate, so logs and exec do not work there: ${why}`,
    hint: ({ hint }) => hint,
    action: 'plan',
    follows: ['kubelet'],
  }),
};
