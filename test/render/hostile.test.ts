import { execFileSync } from 'node:child_process';
import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { parseDocument } from 'yaml';
import type { Cluster, ClusterNode, ComponentSettings, ExtraArg } from '../../src/config/cluster.ts';
import type { NodeFiles } from '../../src/node-files/node-files.ts';
import type { RenderContext } from '../../src/render/context.ts';
import { draftNode } from '../../src/render/draft-node.ts';
import { nodeOutput } from '../../src/render/file-set.ts';
import { readSystemdWord } from '../../src/render/machine/systemd-word.ts';
import { clusterOf, contextFor, fakePki, specOf } from '../support/render-fixtures.ts';
import { needTool } from '../support/tools.ts';

// @module-tag slow: 15 s

/** Strings that break out of a naive template, a YAML parser or a unit file. */
const ATTACKS = [
  'x\n        privileged: true',
  'nginx\n      securityContext:\n        privileged: true',
  '"\n- --authorization-mode=AlwaysAllow\n- "',
  'a: b',
  'a #b',
  '- a',
  '{{yaml x}}',
  '&a *a !t | >',
  '${HOME} %n $$ ;',
  '"\\" \\n',
  '\u0085\u2028\u2029\ufeff',
  'yes',
  '1e3',
  '\u0000\u0007\u007f',
  '__proto__',
  '\ud800',
]; // prettier-ignore

const text = fc.oneof(
  fc.constantFrom(...ATTACKS),
  fc.string({ unit: 'binary', minLength: 1 }),
  fc.string({ minLength: 1 }),
);

const cluster = clusterOf(specOf(3));
const context: RenderContext = await contextFor(cluster);

/** The cluster with a string from `next` in every place that holds one; values that select entire blocks are unchanged. */
function withStrings(next: () => string): Cluster {
  const at = { path: '', origin: { kind: 'default', rule: '' } } as const;
  // the schema allows no such characters in these fields, and the template of the kubelet's unit rejects them
  const forUnit = () => next().replace(/[\0\p{Noncharacter_Code_Point}]/gu, '?');
  const arg = (name: string): ExtraArg => ({ name, values: [next(), next()], at });
  const settings = (): ComponentSettings => ({
    extraArgs: [arg('v'), arg('new-flag')],
    extraEnvs: [
      { name: `A${next()}`, value: next() },
      { name: `B${next()}`, valueFrom: { fieldRef: { fieldPath: next() } } },
    ],
    extraVolumes: [{ name: `z${next()}`, hostPath: next(), mountPath: next(), readOnly: true, pathType: next(), at }],
    resources: { requests: { cpu: next() }, limits: { memory: next() } },
  });
  const node = (original: ClusterNode): ClusterNode => ({
    ...original,
    name: `n${forUnit()}`,
    hostname: `h${forUnit()}`,
    addresses: [forUnit()],
    labels: { a: forUnit(), 'b.example.com/c': forUnit() },
    apiServer: { ...settings(), bindPort: 6443, certSANs: [] },
    controllerManager: settings(),
    scheduler: settings(),
    etcd: {
      ...settings(),
      dataDir: next(),
      imageRepository: next(),
      imageTag: `3.6.8-0${next()}`,
      serverCertSANs: [],
      peerCertSANs: [],
    },
    kubelet: {
      config: { podCIDR: next(), tlsCipherSuites: [next()] },
      extraArgs: [arg('v')],
      criSocket: next(),
      installUnit: true,
      serverCertificates: true,
    },
  });
  return {
    ...cluster,
    name: next(),
    endpoint: { host: next(), port: 6443 },
    controlPlaneNodes: cluster.controlPlaneNodes.map(node),
    networking: {
      serviceSubnets: ['10.96.0.0/12'],
      podSubnets: [next()],
      dnsDomain: next(),
      plugin: 'none' as const,
      networkPolicy: false,
      vxlanPort: undefined,
    },
    imageRepository: next(),
    hostCACertDirs: [`/a${next()}`],
  };
}

function bundlesOf(hostile: Cluster): readonly NodeFiles[] {
  const pki = fakePki(hostile);
  return hostile.controlPlaneNodes.map(
    (node) => nodeOutput(draftNode({ ...context, cluster: hostile, node }, true), pki).fileSet,
  );
}

const isYaml = (path: string) => path.endsWith('.yaml') || path.endsWith('.conf');

/** Keys, lists and the kinds of values, but none of the strings. Keys of the user's own are named by their place. */
function shape(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(shape);
  if (typeof value !== 'object' || value === null) return typeof value;
  return Object.fromEntries(Object.entries(value).map(([key, inner]) => [key, shape(inner)]));
}

function shapes(fileSets: readonly NodeFiles[], version: '1.1' | '1.2'): unknown {
  return fileSets.map((fileSet) =>
    fileSet.files
      .filter(({ path }) => isYaml(path) && !path.startsWith('/etc/systemd'))
      .map(({ path, content }) => {
        const document = parseDocument(content.toString(), { version, merge: false, prettyErrors: false });
        expect([path, ...document.errors, ...document.warnings]).toEqual([path]);
        return [path.replace(/^.*\//, ''), shape(document.toJS())];
      }),
  );
}

describe('hostile strings in every field', () => {
  let counter = 0;
  const benign = bundlesOf(withStrings(() => `plain${counter++}`));

  it('never change the structure of a file', async () => {
    const [wanted11, wanted12] = [shapes(benign, '1.1'), shapes(benign, '1.2')];
    await fc.assert(
      fc.property(fc.array(text, { minLength: 5, maxLength: 40 }), (strings) => {
        let i = 0;
        const fileSets = bundlesOf(withStrings(() => strings[i++ % strings.length] ?? 'x'));
        expect(shapes(fileSets, '1.2')).toEqual(wanted12);
        expect(shapes(fileSets, '1.1')).toEqual(wanted11);
      }),
      { numRuns: 25 },
    );
  });

  it("never change the number of words in the kubelet's command", async () => {
    const lines = (fileSet: NodeFiles | undefined) =>
      fileSet?.files
        .find(({ path }) => path.endsWith('20-bootstrap.conf'))
        ?.content.toString()
        .split('\n') ?? [];
    const words = (fileSet: NodeFiles | undefined) =>
      lines(fileSet)
        .filter((line) => line.startsWith('    '))
        .map((line) => readSystemdWord(line.trim().replace(/ \\$/, '')).split('=')[0]);
    const wanted = words(benign[0]);
    expect(wanted).toContain('--hostname-override');
    await fc.assert(
      fc.property(fc.array(text, { minLength: 5, maxLength: 20 }), (strings) => {
        let i = 0;
        const [fileSet] = bundlesOf(withStrings(() => strings[i++ % strings.length] ?? 'x'));
        expect(words(fileSet)).toEqual(wanted);
        expect(lines(fileSet)).toHaveLength(lines(benign[0]).length);
      }),
      { numRuns: 50 },
    );
  });

  const hasKubectl = needTool('kubectl');

  /** `kubectl label --local` reads YAML with the parser that the kubelet has, and does not check the types of fields. */
  const kubectl = (input: string) =>
    JSON.parse(
      execFileSync('kubectl', ['label', '--local', '-f', '-', 'a=b', '-o', 'json'], { input, encoding: 'utf8' }),
    ) as unknown;

  it.skipIf(!hasKubectl)('are read unchanged by kubectl', () => {
    let i = 0;
    const attacks = ATTACKS.filter((attack) => !/\p{Surrogate}/u.test(attack));
    const [fileSet] = bundlesOf(withStrings(() => attacks[i++ % attacks.length] ?? 'x'));
    const manifests = fileSet?.files.filter(({ path }) => path.startsWith('/etc/kubernetes/manifests/')) ?? [];
    expect(manifests).toHaveLength(4);
    for (const { content } of manifests) {
      expect(kubectl(content.toString())).toEqual(kubectl(JSON.stringify(parseDocument(content.toString()).toJS())));
    }
  });
});
