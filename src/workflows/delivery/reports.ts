import { type NodeSettings, readSettings } from '../../changes/settings.ts';
import { type Certificate, certificatesIn } from '../../pki/x509/certificate.ts';
import { ADMIN_KUBECONFIG } from '../../render/node-files.ts';

/** What a node has installed, according to `report` of templates/node/delivery.sh. */
export interface NodeReport {
  readonly settings: NodeSettings;
  /** Also for admin.conf. The scripts of release 0.6.0 report only the CAs and the certificate of the API server. */
  certificatesIn(path: string): readonly Certificate[];
  /** The time on the node, in milliseconds since 1970. The scripts of release 0.7.0 do not report it, so it is this machine's. */
  readonly clock: number;
  /** The manifests that this delivery changes, and those whose pods an earlier one has not seen ready. */
  readonly changed: ReadonlySet<string>;
  /** Its kubelet has run pods, including static ones. */
  readonly hasPods: boolean;
  /** Its kubelet has run pods from the API. */
  readonly hasWorkloads: boolean;
}

/** Parses the input of templates/node/delivery-check.sh. Nodes whose report has failed are left out. */
export function parseReports(text: string): ReadonlyMap<string, NodeReport> {
  const reports = new Map<string, NodeReport>();
  let lines: string[][] = [];

  for (const line of text.split(/\r?\n/)) {
    const words = line.split(' ');
    const [kind, node = '', exitStatus] = words;
    // lines are collected until `end NODE EXIT_STATUS` says which node they belong to
    if (kind !== 'end') {
      lines.push(words);
      continue;
    }

    if (exitStatus === '0') reports.set(node, reportOf(lines));
    lines = [];
  }
  return reports;
}

/** @param lines `file BASE64 PATH`, `admin BASE64`, `clock SECONDS`, `changed PATH` and `pod UID`, as words */
function reportOf(lines: readonly (readonly string[])[]): NodeReport {
  const valuesOf = (wanted: string) => lines.filter(([kind]) => kind === wanted).map((words) => words.slice(1));
  const files = new Map(valuesOf('file').map(([data = '', ...path]) => [path.join(' '), Buffer.from(data, 'base64')]));
  const admin = Buffer.from(valuesOf('admin').flat().join(''), 'base64');
  const pods = valuesOf('pod').flat();

  return {
    settings: readSettings((path) => files.get(path)),
    certificatesIn: (path) => certificatesIn(String((path === ADMIN_KUBECONFIG ? admin : files.get(path)) ?? '')),
    clock: Number(valuesOf('clock')[0]?.[0]) * 1000 || Date.now(),
    changed: new Set(valuesOf('changed').map((path) => path.join(' '))),
    hasPods: pods.length > 0,
    // only pods from the API have dashes in their UIDs
    hasWorkloads: pods.some((uid) => uid.includes('-')),
  };
}
