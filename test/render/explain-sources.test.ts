import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { expect, test } from 'vitest';
import { parse } from 'yaml';
import type { Cluster } from '../../src/config/cluster.ts';
import { inspectCluster } from '../../src/config/load.ts';
import { parsePath } from '../../src/config/merge/set-option.ts';
import { at } from '../../src/config/tree.ts';
import { COMPONENTS } from '../../src/kubernetes/component.ts';
import { draftNode } from '../../src/render/draft-node.ts';
import { explainFlag } from '../../src/render/explain.ts';
import type { Located } from '../../src/util/errors.ts';
import { below, type Json } from '../../src/util/json.ts';
import { contextFor } from '../support/render-fixtures.ts';
import { file, THREE } from '../support/spec.ts';

// @module-tag slow: 5 s

const root = fileURLToPath(new URL('../..', import.meta.url));

const ONE = 'nodes: [{name: cp1, addresses: [10.0.0.11], hostname: machine, labels: {team: a}}]';
const MANY = THREE.replace('[10.0.0.11]}', '[10.0.0.11], hostname: machine, labels: {team: a}}');
const EXTERNAL =
  'etcd: {external: {endpoints: ["https://10.0.1.1:2379"], caFile: /etc/e/ca, certFile: /etc/e/c, keyFile: /etc/e/k}}';

/** Each profile in a cluster file that has settings of its own. */
const PROFILES: Readonly<Record<string, string>> = {
  single: ONE,
  ha: `${MANY}\nnetworking: {podSubnet: 10.244.0.0/16}`,
  'ha-external-etcd': `${MANY}\n${EXTERNAL}`,
  'ha, rhel': MANY,
  'ha, small': `${MANY}\napiServer: {extraArgs: {v: 2}}`,
};

/** Fields, and what they may be instead: a flag comes from a field where it is another one with some of that. */
const OTHERWISE: Readonly<Record<string, readonly string[]>> = {
  'metadata.name': ['other'],
  'spec.nodes[0].name': ['cp9'],
  'spec.nodes[0].addresses': ['[10.0.0.99]', '["fd00::9"]'],
  'spec.nodes[0].hostname': ['cp1'],
  'spec.nodes[0].labels': ['{team: b}'],
  'spec.networking.serviceSubnet': ['10.97.0.0/16'],
  'spec.networking.podSubnet': ['10.245.0.0/16', 'null'],
  'spec.networking.dnsDomain': ['other.local'],
  'spec.apiServer.bindPort': ['7443'],
  'spec.etcd.local.dataDir': ['/var/lib/etcd2'],
  'spec.etcd.local.imageTag': ['3.5.21-0'],
  'spec.etcd.external.endpoints': ['["https://10.0.1.9:2379"]'],
  'spec.etcd.external.caFile': ['/etc/e/other'],
  'spec.etcd.external.certFile': ['/etc/e/other'],
  'spec.etcd.external.keyFile': ['/etc/e/other'],
  'spec.imageRepository': ['other.example.com'],
  'spec.hostCACertDirs': ['[/etc/other]'],
  'spec.kubelet.criSocket': ['unix:///run/other.sock'],
};

const isPart = (path: string, of: string) => path === of || path.startsWith(`${of}[`) || path.startsWith(`${of}.`);

function clusterWith(profiles: string, spec: string, ...sets: readonly string[]): Cluster {
  const { cluster } = inspectCluster({
    file: join(root, 'cluster.yaml'),
    shown: 'cluster.yaml',
    text: file(`profiles: [${profiles}]\n${spec}`),
    profileFolders: [{ path: join(root, 'profiles'), shown: 'profiles' }],
    sets,
  });
  if (!cluster) throw new Error('no cluster');
  return cluster;
}

/** `kubelet --node-ip` → its values on the first node. */
async function flagsOf(cluster: Cluster): Promise<ReadonlyMap<string, string>> {
  const [node] = cluster.controlPlaneNodes;
  if (!node) throw new Error('no node');
  const { pods, kubelet } = draftNode({ ...(await contextFor(cluster)), cluster, node }, true);
  const found = new Map<string, string>();
  for (const { component, flags } of [...pods, { component: 'kubelet', flags: kubelet?.flags ?? [] }])
    for (const { name, value } of flags) {
      const key = `${component} --${name}`;
      found.set(key, `${found.get(key) ?? ''}${value}\n`);
    }
  return found;
}

/** The text at a place in the file that it names. */
function written({ path, origin }: Located, spec: string): Json | undefined {
  if (!('place' in origin)) return undefined;
  const text = origin.kind === 'profile' ? readFileSync(join(root, origin.place.file), 'utf8') : spec;
  return below(parse(text) as Json, ...parsePath(path));
}

/** By flag, the fields with which it is another one. */
async function decidingFields(profiles: string, spec: string): Promise<ReadonlyMap<string, ReadonlySet<string>>> {
  const cluster = clusterWith(profiles, spec);
  const now = await flagsOf(cluster);
  const deciding = new Map([...now.keys()].map((key) => [key, new Set<string>()]));
  // its default depends on the addresses, which `explain` gives as the rule of that field
  const sameRange = `spec.networking.serviceSubnet=${cluster.networking.serviceSubnets}`;
  for (const [path, values] of Object.entries(OTHERWISE)) {
    const [where = '', ...field] = parsePath(path);
    const isSet = at(where === 'spec' ? cluster.spec : cluster.metadata, field) !== undefined;
    for (const value of isSet ? values : []) {
      const then = await flagsOf(clusterWith(profiles, spec, sameRange, `${path}=${value}`));
      for (const [key, fields] of deciding) if (then.get(key) !== now.get(key)) fields.add(path);
    }
  }
  return deciding;
}

test.each(Object.entries(PROFILES))(
  'explain lists exactly the fields that determine a flag: %s',
  async (profiles, spec) => {
    const cluster = clusterWith(profiles, spec);
    const [node] = cluster.controlPlaneNodes;
    if (!node) throw new Error('no node');
    const context = await contextFor(cluster);
    const wrong: string[] = [];
    for (const [key, deciding] of await decidingFields(profiles, spec)) {
      const [name, flag = ''] = key.split(' --');
      const component = COMPONENTS.find((each) => each === name);
      if (!component) throw new Error(name);
      const { origin } = explainFlag(cluster, node, component, flag, context);
      const sources = 'at' in origin ? [origin.at] : origin.kind === 'template' ? origin.from : [];
      for (const source of sources)
        if (source.origin.kind !== 'default' && written(source, file(spec)) === undefined)
          wrong.push(`${key}: ${source.path} does not stand there`);
      if (origin.kind !== 'template') continue;
      for (const path of Object.keys(OTHERWISE)) {
        const isNamed = sources.some((source) => isPart(source.path, path));
        // all nodes are named as one
        const isMeant = isNamed || sources.some((source) => isPart(path, source.path));
        if (isNamed && !deciding.has(path)) wrong.push(`${key}: ${path} does not decide it`);
        if (!isMeant && deciding.has(path)) wrong.push(`${key}: ${path} decides it`);
      }
    }
    expect(wrong).toEqual([]);
  },
);

test('a kubelet flag that is not set is explained by the configuration field that replaces it', async () => {
  const explained = async (profiles: string) => {
    const cluster = clusterWith(profiles, MANY);
    const [node] = cluster.controlPlaneNodes;
    return node && explainFlag(cluster, node, 'kubelet', 'max-pods', await contextFor(cluster)).origin;
  };
  expect(await explained('ha, small')).toMatchObject({
    kind: 'field',
    field: 'maxPods',
    value: 50,
    origin: { kind: 'user', at: { path: 'spec.kubelet.config.maxPods', origin: { profile: 'small' } } },
  });
  expect(await explained('ha')).toEqual({ kind: 'unset' });
});
