import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';
import { rootCertificates } from 'node:tls';
import { parse, parseAllDocuments, parseDocument } from 'yaml';
import { bootstrapHere, emptyDir } from './cli.ts';
import { blocksIn, read } from './manual.ts';

const PAGE = read('docs/guides/common-addons.md');

/** The examples of docs/guides/common-addons.md by heading: fields of the spec, and files by their paths. */
export const EXAMPLES = new Map(
  PAGE.split(/^## /m)
    .slice(1)
    .map((section) => {
      const blocks = [...section.matchAll(/^```yaml\n(.*?)^```/gms)].map(([, text = '']) => text);
      const files = blocks.flatMap((text) =>
        text.startsWith('# ') ? [[text.slice(2, text.indexOf('\n')), text] as const] : [],
      );
      return [section.slice(0, section.indexOf('\n')), { spec: parse(blocks[0] ?? '').spec, files }] as const;
    }),
);

export interface Example {
  readonly text: string;
  /** The text of its page. */
  readonly markdown?: string;
  /** The path in its first comment, or the file that a here-document writes. */
  readonly file?: string | undefined;
}

const CODE_BLOCK = /^( *)```ya?ml\b.*\n(?<body>[\s\S]*?)^\1```/gim;
const HERE_DOCUMENT = /^( *)(?=.*(?:\.ya?ml(?!\.hbs)|-f -)).*<<-? ?['"]?(\w+).*\n(?<body>[\s\S]*?)^\1\2$/gm;

/** The YAML in the code blocks of a page, and in its here-documents for a YAML file or for kubectl. */
export function yamlExamplesOf(page: string): readonly (Example & { readonly line: number })[] {
  return [...page.matchAll(CODE_BLOCK), ...page.matchAll(HERE_DOCUMENT)].map(
    ({ 0: all, 1: indent, groups, index }) => ({
      markdown: page,
      line: page.slice(0, index).split('\n').length,
      text: (groups?.['body'] ?? '').replace(new RegExp(`^${indent}`, 'gm'), ''),
      file: /^.*(?:> ?|\n *# )(\S+\.ya?ml)/.exec(all)?.[1],
    }),
  );
}

type Files = Readonly<Record<string, string>>;

const pod = (name: string) =>
  `{apiVersion: v1, kind: Pod, metadata: {name: ${name}}, spec: {containers: [{name: main, image: "nginx:1.29"}]}}`;

/** Files that examples refer to, but do not show. */
const REFERENCED: Files = {
  'charts/argocd.yaml': '{}',
  'company.crt': rootCertificates[0] ?? '',
  'kms-plugin.yaml': pod('kms-plugin'),
  'login.yaml': '#cloud-config\nssh_authorized_keys: []\n',
  'nvidia.toml': '',
  ssh_config: '',
  'static-web.yaml': pod('static-web'),
};

/** A CA, and a client certificate with its key, for an external etcd. */
async function etcdCredentials(): Promise<Files> {
  const dir = emptyDir();
  await bootstrapHere(dir, 'init', '--node', 'cp1=10.0.0.11');
  const pem = (name: string) => readFileSync(join(dir, 'pki', name), 'utf8');
  return { 'etcd-ca.crt': pem('ca.crt'), 'etcd-client.crt': pem('admin.crt'), 'etcd-client.key': pem('admin.key') };
}

const NODES = [
  ...[1, 2, 3].map((i) => ({ name: `cp${i}`, addresses: [`10.0.0.1${i}`] })),
  { name: 'node01', role: 'worker', addresses: ['10.0.0.21'] },
];

/** Completes a part of a cluster file. */
function clusterFile(text: string): string {
  const document = parseDocument(text);
  const add = (path: readonly string[], value: unknown) => document.hasIn(path) || document.setIn(path, value);
  if (document.has('kind')) return text;
  add(['apiVersion'], 'bootstrap/v1alpha1');
  add(['kind'], 'Cluster');
  add(['spec', 'nodes'], NODES);
  if (document.getIn(['spec', 'loadBalancer', 'type']) !== 'local') add(['spec', 'controlPlaneEndpoint'], '10.0.0.10');
  return String(document);
}

/** The templates of a profile that a page shows, each with its path in a first comment. */
const templatesOf = (profile: string, markdown = ''): Files =>
  Object.fromEntries(
    blocksIn(markdown, 'handlebars')
      .map((text) => [/^\{\{! (\S+)/.exec(text)?.[1] ?? '', text] as const)
      .filter(([path]) => path.startsWith(`profiles/${profile}/`)),
  );

/** The cluster directory that uses an example; empty for YAML of other programs, undefined if its kind is unknown. */
function directoryFor({ text, file, markdown }: Example): Files | undefined {
  const first = parseAllDocuments(text)[0]?.toJS() ?? {};
  const withSpec = (spec: string) => ({ 'cluster.yaml': clusterFile(`spec: ${spec}`) });
  if (text.startsWith('#cloud-config\n') || first[0]?.alert || first[0]?.hosts) return {};
  if (first.kind === 'Profile') {
    const name = basename(file ?? 'example', '.yaml');
    return { ...withSpec(`{profiles: [${name}]}`), [`profiles/${name}.yaml`]: text, ...templatesOf(name, markdown) };
  }
  if (first.kind === 'Cluster' || (first.spec && !first.kind)) return { 'cluster.yaml': clusterFile(text) };
  // an indented example continues the `spec` of the previous one
  if (/^ {2}\w/.test(text)) return withSpec(`\n${text}`);
  if (first.kind === 'Pod' && !file?.startsWith('addons/'))
    return { ...withSpec('{staticPods: [{source: pod.yaml, nodes: [node01]}]}'), 'pod.yaml': text };
  if (first.apiVersion && first.kind) return { ...withSpec('{}'), 'addons/example.yaml': text };
  return undefined;
}

/** Parses an example strictly, and runs `config validate`, which loads and renders it. Warnings are problems too. */
export async function problemsOfExample(example: Example): Promise<readonly string[]> {
  const syntax = parseAllDocuments(example.text).flatMap(({ errors, warnings }) => [...errors, ...warnings]);
  if (syntax.length) return syntax.map(({ message }) => message);
  const files = directoryFor(example);
  if (!files) return ['unknown kind of example: add it to `directoryFor` in test/support/examples.ts'];
  if (!files['cluster.yaml']) return [];
  const dir = emptyDir();
  const referenced = Object.entries(REFERENCED).filter(([path]) => example.text.includes(path));
  const credentials = example.text.includes('etcd-client.key') ? await etcdCredentials() : {};
  for (const [path, text] of [...referenced, ...Object.entries({ ...credentials, ...files })]) {
    mkdirSync(dirname(join(dir, path)), { recursive: true });
    writeFileSync(join(dir, path), text);
  }
  const { stdout } = await bootstrapHere(dir, 'config', 'validate', '-o', 'json', '--trust-cluster-file');
  const { faults = [{ path: '', message: stdout }] } = JSON.parse(stdout);
  return faults.map(({ path, message }: Record<string, string>) => `${path}: ${message}`);
}
