import { type NodeSettings, readSettings } from '../../rollout/changes/settings.ts';

/** What a node has installed, according to `report` of templates/node/delivery.sh. */
export interface NodeReport {
  readonly settings: NodeSettings;
  /** Its kubelet has run pods, including static ones. */
  readonly hasPods: boolean;
  /** Its kubelet has run pods from the API. */
  readonly hasWorkloads: boolean;
}

/** Parses the input of templates/node/delivery-check.sh. Nodes whose report has failed are left out. */
export function parseReports(text: string): ReadonlyMap<string, NodeReport> {
  const reports = new Map<string, NodeReport>();
  const files = new Map<string, Buffer>();
  let pods: string[] = [];

  for (const line of text.split(/\r?\n/)) {
    // `file BASE64 PATH` and `pod UID` lines are collected until `end NODE EXIT_STATUS` says which node they belong to
    const [kind, first = '', ...rest] = line.split(' ');
    if (kind === 'file') files.set(rest.join(' '), Buffer.from(first, 'base64'));
    if (kind === 'pod') pods.push(first);
    if (kind !== 'end') continue;

    const [exitStatus] = rest;
    if (exitStatus === '0') {
      const settings = readSettings((path) => files.get(path));
      // only pods from the API have dashes in their UIDs
      const hasWorkloads = pods.some((uid) => uid.includes('-'));
      reports.set(first, { settings, hasPods: pods.length > 0, hasWorkloads });
    }
    files.clear();
    pods = [];
  }
  return reports;
}
