import { type NodeSettings, readSettings } from '../../rollout/changes/settings.ts';

/** What a node has installed, according to `report` of templates/node/delivery.sh. */
export interface NodeReport {
  readonly settings: NodeSettings;
  /** Its kubelet has run pods from the API. */
  readonly hasWorkloads: boolean;
}

/** Parses the input of templates/node/delivery-check.sh. Nodes whose report has failed are left out. */
export function parseReports(text: string): ReadonlyMap<string, NodeReport> {
  const reports = new Map<string, NodeReport>();
  const files = new Map<string, Buffer>();
  let hasWorkloads = false;
  for (const line of text.split(/\r?\n/)) {
    const [kind, first = '', ...rest] = line.split(' ');
    if (kind === 'file') files.set(rest.join(' '), Buffer.from(first, 'base64'));
    if (kind === 'has-workloads') hasWorkloads = true;
    if (kind !== 'end') continue;

    if (rest[0] === '0') reports.set(first, { settings: readSettings((path) => files.get(path)), hasWorkloads });
    files.clear();
    hasWorkloads = false;
  }
  return reports;
}
