/**
 * The part of `init --from-cluster` that needs SSH: the CAs and keys, and the settings that only the control-plane
 * machines show.
 */

import type { ClusterNode } from '../../config/cluster.ts';
import type { PlacedValue } from '../../config/from-kubeadm/documents.ts';
import { readKubernetesYaml } from '../../config/read/read-yaml.ts';
import { fromJson, type Tree } from '../../config/tree.ts';
import type { CheckedCluster } from '../../directory/load/load-cluster.ts';
import type { Workspace } from '../../directory/workspace.ts';
import { containerOf, parseManifest } from '../../kubernetes/api/manifest.ts';
import type { NodeAgent } from '../../machines/agent.ts';
import { openAgent } from '../../machines/open-agent.ts';
import type { PkiSource } from '../../pki/import.ts';
import { AUTHORITY_PATHS } from '../../pki/inventory.ts';
import { GENERATIONS, type Generation, generationsText } from '../../pki/records/generation.ts';
import { IDENTITY, keyNameOf, readProviders } from '../../pki/secrets/encryption.ts';
import type { PkiFile } from '../../pki/store.ts';
import { POD_SECURITY, policyPath } from '../../render/api-server/policies.ts';
import { draftCluster, manifestPath, type NodeDraft } from '../../render/draft-node.ts';
import { ENCRYPTION_PROVIDERS, PKI, POD_COMPONENTS } from '../../render/layout.ts';
import { openTransports } from '../../session/connections.ts';
import { readPkiOnNodes } from '../../session/read-managed-nodes.ts';
import type { Run } from '../../session/run.ts';
import { BootstrapError, type Located } from '../../util/errors.ts';
import { isMap, type Json, textAt } from '../../util/json.ts';
import { SecretPem } from '../../util/secret.ts';
import {
  type Differences,
  type FoundSetting,
  kubeletConfigDifferences,
  manifestDifferences,
  placeSettings,
  splitImage,
} from './differences.ts';
import { kubeletDifferences, readKubelet } from './read-kubelet.ts';

interface NodeFound extends Differences {
  readonly files: ReadonlyMap<string, string>;
}

/**
 * Reads the manifests, kubelet settings, certificates and keys of the control-plane nodes over SSH without changing anything.
 * @param config the cluster according to its configuration in the API
 * @param clusterKubeletConfig the KubeletConfiguration from the API
 * @throws BootstrapError if a node is unreachable or cannot be read
 */
export async function readControlPlane(
  run: Run,
  workspace: Workspace,
  { cluster, context }: Pick<CheckedCluster, 'cluster' | 'context'>,
  clusterKubeletConfig: string,
  generationsInApi: readonly Generation[],
) {
  const machines = new Set(cluster.controlPlaneNodes.map(({ name }) => name));
  await using connected = await openTransports(run, { cluster, machines, needed: machines });
  const { transports } = connected;
  return await run.step('reading the control-plane nodes', async () => {
    const scripts = { packageDir: workspace.packageDir, signal: run.signal };
    const agents = new Map([...transports].map(([name, transport]) => [name, openAgent(transport, scripts)]));
    // undefined unless bootstrap already manages the nodes; then its result overrides the PKI below
    const managed = await readPkiOnNodes(cluster, [...agents.values()], generationsInApi);

    const nodes = await Promise.all(
      draftCluster(cluster, context, true).flatMap((draft) => {
        const agent = agents.get(draft.input.node.name);
        return agent ? [readNode(agent, draft, parseManifest(clusterKubeletConfig), managed !== undefined)] : [];
      }),
    );

    const filesByNode = new Map([...machines].map((name, i) => [name, nodes[i]?.files ?? new Map()]));
    if (!managed) rejectMixedClusters(filesByNode);
    return {
      /** Settings of the nodes that differ from the cluster's configuration. */
      running: [
        ...versionOf(nodes, cluster.version.text),
        ...pinsOf(nodes),
        ...placeSettings(nodes.map(({ settings }) => settings)),
      ],
      notCarried: nodes.flatMap(({ left }) => left),
      pki: withGenerations(pkiOf(filesByNode), generationsInApi),
      ...managed,
    };
  });
}

const pairFiles = (path: string) => [`${path}.crt`, `${path}.key`];
const LEAF_FILES = [
  'apiserver',
  'apiserver-kubelet-client',
  'apiserver-etcd-client',
  'front-proxy-client',
  'etcd/server',
  'etcd/peer',
  'etcd/healthcheck-client',
].flatMap(pairFiles);
const SHARED_FILES = [...Object.values(AUTHORITY_PATHS).flatMap(pairFiles), 'sa.key', 'sa.pub'];

async function readNode(
  agent: NodeAgent,
  { input, pods }: NodeDraft,
  clusterKubeletConfig: Json,
  isManaged: boolean,
): Promise<NodeFound> {
  const { node } = input;
  const [foundKubelet, contents] = await Promise.all([
    readKubelet(agent, node),
    agent.read([
      ...POD_COMPONENTS.map(manifestPath),
      ENCRYPTION_PROVIDERS,
      ...[...SHARED_FILES, ...LEAF_FILES].map((path) => `${PKI}/${path}`),
    ]),
  ]);

  const files = new Map([...contents].map(([path, content]) => [path, content.toString('utf8')]));
  const treeOf = (path: string): Tree | undefined => {
    const text = files.get(path) ?? foundKubelet.files.get(path);
    return text === undefined ? undefined : readKubernetesYaml({ file: `${node.name}:${path}`, text }).documents[0];
  };

  const manifests = pods.flatMap((pod) => {
    const found = treeOf(manifestPath(pod.component));
    return found ? [manifestDifferences(pod, found, node, isManaged)] : [];
  });
  const config = treeOf(foundKubelet.configFile);
  const commandDifferences = kubeletDifferences(foundKubelet, node, input.catalogue);
  const settings = [
    ...manifests.flatMap((each) => each.settings),
    ...(config && isMap(clusterKubeletConfig) ? kubeletConfigDifferences(config, clusterKubeletConfig) : []),
    ...commandDifferences.settings,
    ...hostnameOf(node, foundKubelet.hostname),
  ];

  if (!isManaged) return { files, settings, left: [...manifests, commandDifferences].flatMap(({ left }) => left) };

  const ownSettings = settings.filter(({ path }) => !SET_BY_BOOTSTRAP.test(path.join('.'))).map(asPodSecurity);
  // `plan` shows the differences that have no setting
  return { files, settings: [...ownSettings, ...encryptionOf(node, files)], left: [] };
}

/** Settings that follow from other fields of the cluster file. */
const SET_BY_BOOTSTRAP =
  /^(?:apiServer\.extraArgs\.(?:encryption-provider-config|etcd-servers)|kubelet\.extraArgs\.node-labels|kubelet\.config\.(?:authentication\.x509|resolvConf|staticPodURL|syncFrequency))/;

/** The flag for the generated file follows from spec.podSecurity. */
const asPodSecurity = (setting: FoundSetting): FoundSetting =>
  setting.value === policyPath(POD_SECURITY) ? { ...setting, path: ['podSecurity'], value: 'baseline' } : setting;

/** The settings of `spec.encryption` that match a node's providers. Empty if nothing is encrypted, or only by a KMS plugin. */
function encryptionOf({ name }: ClusterNode, files: ReadonlyMap<string, string>): readonly FoundSetting[] {
  const lists = [...readProviders(files.get(ENCRYPTION_PROVIDERS) ?? '')];
  // the first provider of a resource encrypts it
  const writers = lists.map(([resource, [provider = '']]) => ({ resource, provider }));
  const withKey = writers.find(({ provider }) => keyNameOf(provider) !== undefined);
  const kind = withKey?.provider.split(':')[0];
  if (kind === undefined) return [];

  const at = atLine(`${name}:${ENCRYPTION_PROVIDERS}`, 1, 'providers');
  const resources = writers.filter(({ provider }) => provider !== IDENTITY).map(({ resource }) => resource);
  return [
    { path: ['encryption', 'provider'], value: kind, at },
    { path: ['encryption', 'resources'], value: resources, at },
  ];
}

function atLine(file: string, line: number, path: string): Located {
  return { path, origin: { kind: 'file', place: { file, line, column: 1 } } };
}

function hostnameOf(node: ClusterNode, hostname: string): readonly FoundSetting[] {
  if (hostname.toLowerCase() === node.name) return [];
  const at: Located = { path: 'hostname', origin: { kind: 'default', rule: `the host name of ${node.name}` } };
  return [{ path: ['hostname'], value: hostname.toLowerCase(), at }];
}

/** The version that all kube-apiservers run, if it differs from the one that kubeadm recorded. */
function versionOf(nodes: readonly NodeFound[], configured: string): readonly PlacedValue[] {
  const path = manifestPath('kube-apiserver');
  const [first, ...others] = new Set(
    nodes.map(({ files }) => {
      const pod = parseManifest(files.get(path) ?? '');
      return typeof pod === 'string' ? undefined : splitImage(textAt(containerOf(pod, 'kube-apiserver'), 'image'))?.tag;
    }),
  );
  if (first === undefined || others.length || first === configured) return [];

  const origin = { kind: 'default', rule: 'what all apiservers run' } as const;
  const field = 'spec.kubernetesVersion';
  return [{ path: field, tree: { kind: 'scalar', path: field, origin, value: first, source: first } }];
}

/** The settings of `spec.images` for the components that all nodes run from the same image with a digest. */
function pinsOf(nodes: readonly NodeFound[]): readonly PlacedValue[] {
  return POD_COMPONENTS.flatMap((component) => {
    const images = nodes.map(({ files }) => {
      const pod = parseManifest(files.get(manifestPath(component)) ?? '');
      return typeof pod === 'string' ? '' : textAt(containerOf(pod, component), 'image');
    });
    const [image = '', ...others] = new Set(images);
    if (others.length || !image.includes('@') || !splitImage(image)) return [];

    const path = `spec.images.${component}`;
    return { path, tree: fromJson(image, path, { kind: 'default', rule: 'what all control-plane nodes run' }) };
  });
}

/** @throws BootstrapError `refused` if the machines belong to different clusters */
function rejectMixedClusters(nodes: ReadonlyMap<string, ReadonlyMap<string, string>>): void {
  const [firstNode, ...others] = nodes;
  if (!firstNode) return;

  const [first, files] = firstNode;
  for (const path of ['ca.crt', 'etcd/ca.crt', 'front-proxy-ca.crt', 'sa.pub'].map((file) => `${PKI}/${file}`)) {
    const other = others.find(([, theirs]) => theirs.get(path)?.trim() !== files.get(path)?.trim());
    if (!other) continue;
    throw new BootstrapError('refused', `${first} and ${other[0]} have a different ${path}`, {
      hint: 'check that they are in the same cluster; `--set spec.nodes[0].ssh.host=…` sets the address of a machine',
    });
  }
}

/** The PKI in the files of these nodes. Each shared file is taken from the first node that has it. */
function pkiOf(nodes: ReadonlyMap<string, ReadonlyMap<string, string>>): PkiSource {
  const holder = (file: string) => [...nodes].find(([, files]) => files.has(`${PKI}/${file}`));
  const [first = ''] = nodes.keys();
  return {
    name: 'the PKI of the cluster',
    shown: (file) => `${holder(file)?.[0] ?? first}:${PKI}/${file}`,
    read: (file) => holder(file)?.[1].get(`${PKI}/${file}`),
    leaves: [...nodes].flatMap(([node, files]) =>
      LEAF_FILES.flatMap((file): readonly PkiFile[] => {
        const text = files.get(`${PKI}/${file}`);
        if (text === undefined) return [];
        return [{ path: `nodes/${node}/${file}`, content: file.endsWith('.key') ? new SecretPem(text) : text }];
      }),
    ),
  };
}

/** Adds the CA generations from the API, which keeps them after `export kubeadm`. A cluster directory without them would be rejected. */
function withGenerations(source: PkiSource, generations: readonly Generation[]): PkiSource {
  if (!generations.length) return source;

  const file = { path: GENERATIONS, content: generationsText(generations) };
  return { ...source, leaves: [...(source.leaves ?? []), file] };
}
