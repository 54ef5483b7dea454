import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileFlag } from '../../kubernetes/flags/file-flags.ts';
import { isKnownType } from '../../kubernetes/flags/flag-types.ts';
import { KUBE_PROXY_FIELDS } from '../../kubernetes/kube-proxy-fields.ts';
import { availableIn, type Histories } from '../../kubernetes/versions/history.ts';
import type { Programs } from './programs.ts';
import { differences, type MinorData, PROGRAMS, type Table } from './tables.ts';

/** For `npm run minor-data`: lists the changes in a Kubernetes version that need a maintainer's decision. */

/** File → the decisions that a maintainer must make in it. */
type Decisions = Readonly<Record<string, readonly string[]>>;

/**
 * Compares the tables that are maintained manually with the programs.
 * @param previous the data of the previous minor version, if there is any
 * @param directory `src/kubernetes/data`
 */
export function toDecide(programs: Programs, data: MinorData, previous: MinorData | undefined, directory: string) {
  const read = <T>(name: string) => JSON.parse(readFileSync(join(directory, `${name}.json`), 'utf8')) as T;
  const minor = Number(data.version.split('.')[1]);

  const added = previous ? differences(previous, data).filter(({ before }) => before === undefined) : [];
  const flags = PROGRAMS.flatMap((program) =>
    Object.entries(data[program]).map(([name, text]) => ({
      program,
      name,
      text,
      type: text.split(' ')[0] ?? '',
      isNew: added.some((row) => row.kind === program && row.name === name),
    })),
  );

  const instead = read<{ readonly kubelet: Table }>('instead').kubelet;
  const label = ({ program, name, type }: (typeof flags)[number]) => `${program} --${name} (${type})`;

  const decisions: Decisions = {
    'data/takes.json and rules/: which values of these new flags and fields does the program reject?': [
      ...flags.filter(({ isNew, type }) => isNew && type !== 'bool').map(label),
      ...added
        .filter(({ kind, after }) => kind === 'kubeletConfiguration' && after !== 'boolean' && after !== 'object')
        .map(({ name, after }) => `KubeletConfiguration ${name} (${after})`),
    ],
    'file-flags.ts: do these new flags name a file, and does the program reload it?': flags
      .filter(({ isNew, type, program, name }) => isNew && type.startsWith('string') && !fileFlag(program, name))
      .map(label),
    'flag-types.ts: add a check for these types': flags.filter(({ type }) => !isKnownType(type)).map(label),
    'data/instead.json: which fields of KubeletConfiguration replace these flags?': flags
      .filter(({ program, name, text }) => program === 'kubelet' && text.endsWith(' deprecated') && !instead[name])
      .map(label),
    'data/pod-fields.json: update these fields': podFieldChanges(read('pod-fields'), minor, programs),
    'data/documents.json: update these fields': documentChanges(read('documents'), minor, programs),
    'kube-proxy-fields.ts: add these fields': missingKubeProxyFields(programs),
    [`versions.json: the images of kubeadm, for "1.${minor}"`]: kubeadmImages(programs, data.version),
    'No program shows these:': [
      'versions.json: end of life, supported containerd versions and the default minor version (`npm run versions`)',
      "facts.ts and templates: changes of kubeadm's manifests, certificates and kubelet files",
      'rules/ and data/documents.json: changed validation, and new kinds or versions of documents, from the release notes',
    ],
  };
  return decisions;
}

/** The differences between the known fields and those of the most similar struct. Children of an added or removed field are omitted. */
function compareFields(title: string, known: readonly string[], structs: readonly Table[]): readonly string[] {
  // the type was added in a later minor version
  if (!known.length) return [];

  const shared = (struct: Table) => known.filter((path) => path in struct).length;
  const [struct] = structs.toSorted((a, b) => shared(b) - shared(a));
  if (!struct) return [`${title}: no Go type has this name; compare it with the source`];

  const parentOf = (path: string) => path.replace(/(\[\])?\.[^.]+$|^[^.]+$/, '');
  const topmost = (paths: readonly string[]) => paths.filter((path) => !paths.includes(parentOf(path)));
  const added = topmost(Object.keys(struct).filter((path) => !known.includes(path)));
  const removed = topmost(known.filter((path) => !(path in struct)));
  return [
    ...added.map((path) => `${title}: add ${path} (${struct[path]})`),
    ...removed.map((path) => `${title}: the program has no ${path}`),
  ];
}

/** Type → field → its type, or [its type, the first minor version with the field]. */
type PodFields = { readonly types: Record<string, Record<string, string | readonly [string, number]>> };

function podFieldChanges({ types }: PodFields, minor: number, programs: Programs) {
  const ownFields = (struct: Table) =>
    Object.fromEntries(Object.entries(struct).filter(([path]) => !path.includes('.')));
  return Object.entries(types).flatMap(([type, fields]) => {
    const known = Object.entries(fields).filter(([, field]) => typeof field === 'string' || field[1] <= minor);
    const structs = programs.structs('kube-apiserver', `v1.${type}`).map(ownFields);
    return compareFields(
      type,
      known.map(([name]) => name),
      structs,
    );
  });
}

type Documents = Record<string, { readonly versions: Record<string, Histories> }>;

/** Kinds whose Go type has a different name. */
const GO_NAMES: Table = {
  EncryptionConfig: 'v1.EncryptionConfiguration',
  ImagePolicyWebhook: 'imagepolicy.AdmissionConfig',
  ResourceQuotaConfiguration: 'v1.Configuration',
  WebhookAdmissionConfiguration: 'v1.WebhookAdmission',
};

function documentChanges(kinds: Documents, minor: number, programs: Programs) {
  return Object.entries(kinds).flatMap(([kind, { versions }]) =>
    Object.entries(versions).flatMap(([apiVersion, fields]) => {
      const known = availableIn({ name: 'kube-apiserver', major: 1, minor }, fields);
      const goName = GO_NAMES[kind] ?? `${apiVersion.split('/').at(-1)}.${kind.split(' ').at(-1)}`;
      const structs = programs.structs(readerOf(apiVersion), goName).map((struct) => checkedFields(struct, known));
      return compareFields(`${kind} ${apiVersion}`, [...known.keys()], structs);
    }),
  );
}

/** The program that reads documents of this version. */
function readerOf(apiVersion: string): string {
  if (apiVersion.startsWith('kubescheduler.')) return 'kube-scheduler';
  if (apiVersion.startsWith('kubelet.')) return 'kubelet';
  return 'kube-apiserver';
}

/** The tables list nothing below fields of the type `any`. */
function checkedFields(struct: Table, known: ReadonlyMap<string, string>): Table {
  const unchecked = [...known].filter(([, type]) => type === 'any').map(([path]) => path);
  const isBelow = (path: string, parent: string) => path.startsWith(`${parent}.`) || path.startsWith(`${parent}[]`);
  return Object.fromEntries(Object.entries(struct).filter(([path]) => !unchecked.some((one) => isBelow(path, one))));
}

function missingKubeProxyFields(programs: Programs) {
  if (!existsSync(programs.path('kube-proxy'))) return ['not compared, because kube-proxy is missing'];

  const [fields] = programs.structs('kube-proxy', 'v1alpha1.KubeProxyConfiguration');
  if (!fields) return ['not compared, because kube-proxy has no type v1alpha1.KubeProxyConfiguration'];

  // the table is the same for all minor versions
  return Object.entries(checkedFields(fields, KUBE_PROXY_FIELDS))
    .filter(([path]) => !KUBE_PROXY_FIELDS.has(path))
    .map(([path, type]) => `${path} (${type})`);
}

function kubeadmImages(programs: Programs, version: string) {
  if (!existsSync(programs.path('kubeadm'))) return ['run `kubeadm config images list`; kubeadm is missing here'];
  const output = programs.run('kubeadm', 'config', 'images', 'list', `--kubernetes-version=v${version}`);
  return output.match(/\b(?:etcd|coredns|pause):\S+$/gm) ?? [output.trim()];
}
