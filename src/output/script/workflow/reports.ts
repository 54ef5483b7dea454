import { KUBELET_OWN } from '../../../health/certificates/inventory.ts';
import { type NodeFacts, parseFacts } from '../../../machines/node-facts.ts';
import { type RecordLookup, recordsIn } from '../../../machines/node-script.ts';
import { unpackNodeFiles } from '../../../machines/open-agent.ts';
import { type Certificate, certificatesIn } from '../../../pki/x509/certificate.ts';
import { ADMIN_KUBECONFIG } from '../../../render/node-files.ts';
import { type NodeSettings, readSettings } from '../../../rules/settings.ts';
import type { Json } from '../../../util/json.ts';

/** Parses the reports in which nodes describe their state to the delivery script. See decide.ts for the turns of a delivery. */

/** The files and the state of a node that the checks before a delivery need. */
export interface InstalledFiles {
  readonly settings: NodeSettings;
  /** The certificates in a file of the node. It also accepts the paths of admin.conf and of the kubelet's own certificate. */
  certificatesIn(path: string): readonly Certificate[];
  /** The time on the node, in milliseconds since 1970. */
  readonly clock: number;
  /** The UIDs of the pods that its kubelet has run. Only those from the API have dashes. */
  readonly pods: readonly string[];
  /** The usage of its disks, in the form of the kubelet's `/stats/summary`. */
  readonly disks: Json;
}

/** What `bootstrap` remembers during a delivery. It is part of the script of each node, whose report returns it. */
export interface Progress {
  /** Identifies this delivery as the holder of the nodes' locks. */
  readonly token: string;
  readonly timeout?: string | undefined;
  /** The nodes that are already updated. */
  readonly updated: readonly string[];
  /** The workers that still need their update. */
  readonly pending?: readonly string[];
  /** The nodes that report next. Default: all. */
  readonly asked?: readonly string[] | undefined;
  /** This delivery has rolled back or kept an unconfirmed revision of an earlier run. */
  readonly hasCleanedUp?: boolean;
  /** The warnings were shown. */
  readonly isChecked?: boolean;
  readonly hasSnapshot?: boolean;
  /** The last reports lacked something that the decision needs. */
  readonly wasIncomplete?: boolean;
  /** Since when the next node has waited for the rest of the cluster, in milliseconds since 1970. */
  readonly waitingSince?: number | undefined;
}

/** The output of `report` in templates/delivery/steps.sh. */
export interface NodeReport extends InstalledFiles {
  readonly progress: Progress;
  /** The directory that receives the changed files. */
  readonly inbox: string;
  readonly facts: NodeFacts;
  readonly contents: ReadonlyMap<string, Buffer>;
  readonly kubeletIdentity: string;
  /** When a file was last changed, by the node's clock. */
  modifiedAt(path: string): number;
  /** The output of the verbs `processes` and `requests`. */
  readonly records: RecordLookup;
}

/** Parses the reports of several nodes. Incomplete ones are left out. */
export async function parseReports(text: string): Promise<ReadonlyMap<string, NodeReport>> {
  const reports = new Map<string, NodeReport>();
  for (const part of text.replaceAll('\r', '').split(/^(?=report )/m)) {
    // each line is the name of a section, a space, and its content
    const sections = new Map(part.split('\n').map((line) => [line.split(' ', 1)[0], line.replace(/^\S* ?/, '')]));
    const read = (name: string) => Buffer.from(sections.get(name) ?? '', 'base64');
    if (sections.has('end') && String(read('facts')).endsWith('\nend\n'))
      reports.set(sections.get('report') ?? '', await reportOf(read));
  }
  return reports;
}

async function reportOf(read: (section: string) => Buffer): Promise<NodeReport> {
  const facts = parseFacts(String(read('facts')));
  const contents = await unpackNodeFiles(read('files'));
  const withCertificates = new Map([...contents, [ADMIN_KUBECONFIG, read('admin')], [KUBELET_OWN, read('identity')]]);
  const times = String(read('modified')).split('\n');

  return {
    progress: JSON.parse(String(read('progress'))),
    inbox: String(read('inbox')),
    facts,
    clock: facts.clock,
    contents,
    settings: readSettings((path) => contents.get(path)),
    certificatesIn: (path) => certificatesIn(String(withCertificates.get(path) ?? '')),
    kubeletIdentity: String(read('identity')),
    modifiedAt: (path) => 1000 * Number.parseInt(times.find((line) => line.endsWith(`\t.${path}`)) ?? '0', 10),
    pods: String(read('pods')).match(/^[\w-]+$/gm) ?? [],
    disks: diskSummary(String(read('disks'))),
    records: recordsIn(`${read('processes')}${read('responses')}`),
  };
}

/**
 * Converts disk usage to the form of the kubelet's `/stats/summary`.
 * @param text a line of `stat -f` for the kubelet's directory, and one for containerd's
 */
function diskSummary(text: string): Json {
  const [fs = {}, imageFs = {}] = text.split('\n').map((line) => {
    const [available = 0, blocks = 0, size = 0, inodesFree = 0, inodes = 0] = line.split(' ').map(Number);
    return { availableBytes: available * size, capacityBytes: blocks * size, inodesFree, inodes };
  });
  return { node: { fs, runtime: { imageFs } } };
}
