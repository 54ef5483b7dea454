import { recordsIn } from '../../src/machines/node-script.ts';
import { makeNodeFiles } from '../../src/node-files/node-files.ts';
import { readIndex } from '../../src/node-files/revision-index.ts';
import { certificatesIn } from '../../src/pki/x509/certificate.ts';
import { readSettings } from '../../src/rules/settings.ts';
import type { NodeReport } from '../support/delivery.ts';
import { factsOf, installRevision, type Machine, STATE } from './machines.ts';

// What templates/delivery/steps.sh does for certificates, without the hundred processes that each of its steps starts.

export const unpack = (script: string): string => Buffer.from(/%s (\S+)/.exec(script)?.[1] ?? '', 'base64').toString();

/** The word after this text, without its quotes. */
const wordAfter = (before: string, script: string): string | undefined =>
  new RegExp(`${before}('[^']*'|[^\\s;]*)`).exec(script)?.[1]?.replaceAll("'", '');

/** The step `report`. No process runs, so each request is refused. */
export function reportOf(node: string, machine: Machine, script: string, clock: number): NodeReport {
  const progress = JSON.parse(wordAfter('PROGRESS=', script) ?? '');
  const contents = new Map([...machine].map(([path, text]) => [path, Buffer.from(text)]));
  const urls = wordAfter('REQUESTS=', script)?.match(/http\S+/g) ?? [];
  const admin = /client-certificate-data: "?([\w+/=]*)/.exec(machine.get('/etc/kubernetes/admin.conf') ?? '')?.[1];
  return {
    progress,
    clock,
    contents,
    facts: {
      ...factsOf(node, machine, clock),
      etcdData: machine.has('/etc/kubernetes/manifests/etcd.yaml') ? ['/var/lib/etcd'] : [],
      lock: { token: progress.token, who: '', since: '', secondsLeft: 1 },
    },
    inbox: '',
    kubeletIdentity: '',
    settings: readSettings((path) => contents.get(path)),
    certificatesIn: (path) =>
      certificatesIn(path.endsWith('/admin.conf') ? atob(admin ?? '') : (machine.get(path) ?? '')),
    disks: {},
    pods: machine.size ? ['0-0'] : [],
    modifiedAt: () => 0,
    records: recordsIn(urls.map((url) => `response\t${url}\t7\t`).join('\n')),
  };
}

/** `claim` extends the node's list of generations. */
export function claim(machine: Machine, script: string): void {
  const generations = wordAfter('\\{ claim ', script);
  const [lastId = ''] = machine.get(`${STATE}/generations`)?.trimEnd().split('\n').at(-1)?.split('\t') ?? [];
  if (generations?.includes(lastId)) machine.set(`${STATE}/generations`, generations);
}

/** The steps `stage` and `activate`. The node must have each file that is not sent. */
export function update(machine: Machine, script: string, sent: readonly { path: string; content: string }[]): void {
  const index = readIndex(wordAfter('stage_revision ', script)?.split('\n') ?? []);
  const files = index.map(({ path, sha256, mode, owner }) => {
    const content = Buffer.from(sent.find((file) => file.path === path)?.content ?? '', 'base64');
    const isKept = script.includes(`--keep=${path}`);
    const file = { path, mode, owner, sensitive: false, effect: { kind: 'none' } } as const;
    return isKept ? { ...file, content: Buffer.from(machine.get(path) ?? '') } : { ...file, content, sha256 };
  });
  if (files.length) installRevision(machine, makeNodeFiles('', [], files));
}
