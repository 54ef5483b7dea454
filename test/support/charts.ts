import { gzipSync } from 'node:zlib';
import { packFiles } from '../../src/util/tar.ts';

/** A chart archive with these files. */
export async function chartArchive(
  name: string,
  version: string,
  files: Readonly<Record<string, string>>,
): Promise<Buffer> {
  const all = { 'Chart.yaml': `apiVersion: v2\nname: ${name}\nversion: ${version}\n`, ...files };
  return gzipSync(
    await packFiles(
      Object.entries(all).map(([path, text]) => ({ path: `${name}/${path}`, content: Buffer.from(text) })),
    ),
  );
}

export const deployment = (
  name: string,
  image: string,
  namespace = '{{ .Release.Namespace }}',
): string => `apiVersion: apps/v1
kind: Deployment
metadata: {name: ${name}, namespace: "${namespace}"}
spec:
  selector: {matchLabels: {app: ${name}}}
  template:
    metadata: {labels: {app: ${name}}}
    spec: {containers: [{name: main, image: "${image}"}]}
`;

export const definition = (version: string): string => `apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: gates.example.com, labels: {version: "${version}"}}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: gates, kind: Gate}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
`;

/** A chart with a Deployment, a hook, a random Secret and a CustomResourceDefinition. */
export const shopChart = (version: string): Promise<Buffer> =>
  chartArchive('shop', version, {
    'values.yaml': `image: example.com/shop:${version}\nhook: example.com/migrate:${version}\npassword: none\n`,
    'crds/gates.yaml': definition(version),
    'templates/web.yaml': deployment('shop', '{{ .Values.image }}'),
    'templates/secret.yaml': `apiVersion: v1
kind: Secret
metadata: {name: shop}
stringData: {random: "{{ randAlpha 9 }}", password: "{{ .Values.password }}"}
{{ if .Values.reject }}{{ fail (print "rejected " .Values.password) }}{{ end }}
`,
    'templates/hook.yaml': `apiVersion: batch/v1
kind: Job
metadata: {name: migrate, annotations: {helm.sh/hook: "pre-install,pre-upgrade"}}
spec: {template: {spec: {restartPolicy: Never, containers: [{name: main, image: "{{ .Values.hook }}"}]}}}
`,
  });

/** A CustomResourceDefinition of `Note` objects with these text fields. */
export const notesDefinition = (
  fields: readonly string[],
  group = 'example.com',
): string => `apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: notes.${group}}
spec:
  group: ${group}
  scope: Namespaced
  names: {plural: notes, kind: Note}
  versions:
    - name: v1
      served: true
      storage: true
      schema: {openAPIV3Schema: {type: object, properties: {${fields.map((field) => `${field}: {type: string}`).join(', ')}}}}
`;

/** @param more fields of its metadata */
export const claim = (name: string, more = ''): string => `apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: ${name}, namespace: default, ${more}}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
`;

export const configMap = (name: string, value = 'a'): string =>
  `apiVersion: v1\nkind: ConfigMap\nmetadata: {name: ${name}, namespace: default}\ndata: {value: "${value}"}\n`;

export const hookJob = (name: string, image: string, events = 'pre-upgrade'): string => `apiVersion: batch/v1
kind: Job
metadata: {name: ${name}, namespace: default, annotations: {helm.sh/hook: "${events}"}}
spec: {template: {spec: {restartPolicy: Never, containers: [{name: main, image: "${image}"}]}}}
`;

export const documents = (...texts: readonly string[]): string => texts.join('---\n');
