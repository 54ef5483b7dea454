import { createHash } from 'node:crypto';
import { parseArgs } from 'node:util';
import { isMap, type JsonMap, listAt, textAt } from '../json.ts';
import type { Container, Runtime } from './runtime.ts';
import type { CommandOutput } from './systemd.ts';

/**
 * The output of `crictl pods -o json` and `crictl ps -a -o json`, as measured with crictl 1.36 and containerd 2. Unlike there, a pod whose
 * image cannot be pulled has no sandbox here.
 */
export function criTexts(containers: readonly Container[]): { readonly pods: string; readonly containers: string } {
  return {
    pods: JSON.stringify({ items: containers.map(sandboxOf) }, null, 2),
    containers: JSON.stringify({ containers: containers.map(containerOf) }, null, 2),
  };
}

/** `pods -q`, `ps -q`, `stop` and `rmp -f` (cri-tools: cmd/crictl/container.go, sandbox.go). */
export async function crictl(runtime: Runtime, args: readonly string[]): Promise<CommandOutput> {
  const options = { name: { type: 'string' }, label: { type: 'string' }, timeout: { type: 'string' } } as const;
  const { values, positionals } = parseArgs({ args: [...args], options, strict: false });
  const [verb, ...ids] = positionals;
  const idOfEach = (each: Container) =>
    textAt(verb === 'pods' || verb === 'rmp' ? sandboxOf(each) : containerOf(each), 'id');
  if (verb === 'pods' || verb === 'ps') {
    const matches = ({ name, pod, exited }: Container) =>
      (verb === 'pods' || !exited) &&
      new RegExp(String(values.name ?? '')).test(verb === 'pods' ? pod.name : name) &&
      [undefined, `io.kubernetes.pod.uid=${pod.uid}`, `io.kubernetes.pod.namespace=${pod.namespace}`].some(
        (label) => label === values.label,
      );
    const found = runtime.list().filter(matches);
    return { status: 0, out: found.map((each) => `${idOfEach(each)}\n`).join('') };
  }
  for (const id of ids) {
    const pod = runtime.list().find((each) => idOfEach(each) === id)?.pod.name;
    if (pod === undefined) return { status: 1, error: `${id}: not found` };
    await (verb === 'stop' ? runtime.terminate(pod, Number(values.timeout)) : runtime.stop(pod, 0));
  }
  return { status: 0 };
}

function sandboxOf({ pod, startedAt }: Container): JsonMap {
  const metadata = pod.manifest['metadata'];
  const annotations = isMap(metadata) && isMap(metadata['annotations']) ? metadata['annotations'] : {};
  return {
    id: idOf('sandbox', pod.uid),
    metadata: { name: pod.name, uid: pod.uid, namespace: pod.namespace, attempt: 0 },
    state: 'SANDBOX_READY',
    createdAt: nanoseconds(startedAt),
    labels: { 'io.kubernetes.pod.name': pod.name, 'io.kubernetes.pod.uid': pod.uid },
    annotations: {
      ...annotations,
      'kubernetes.io/config.hash': pod.uid,
      'kubernetes.io/config.source': pod.file.startsWith('/') ? 'file' : 'http',
    },
    runtimeHandler: '',
  };
}

function containerOf({ pod, name, attempt, startedAt, exited }: Container): JsonMap {
  return {
    id: idOf(name, String(attempt), pod.uid),
    podSandboxId: idOf('sandbox', pod.uid),
    metadata: { name, attempt },
    image: {
      image: `sha256:${idOf('image')}`,
      userSpecifiedImage: textAt(listAt(pod.manifest, 'spec', 'containers')[0], 'image'),
    },
    state: exited ? 'CONTAINER_EXITED' : 'CONTAINER_RUNNING',
    createdAt: nanoseconds(startedAt),
    annotations: { 'io.kubernetes.container.restartCount': String(attempt) },
  };
}

const idOf = (...words: readonly string[]): string => createHash('sha256').update(words.join(' ')).digest('hex');

const nanoseconds = (time: string): string => `${Date.parse(time)}000000`;
