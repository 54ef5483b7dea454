import { describe, expect, test } from 'vitest';
import { newestEtcdTag } from '../../src/kubernetes/versions/etcd-releases.ts';
import { newestVersion, type Release, releaseOf } from '../../src/kubernetes/versions/version.ts';
import type { PodComponent } from '../../src/render/layout.ts';
import type { Process } from '../../src/render/manifests/process.ts';
import type { ClusterChange } from '../../src/rollout/evidence/cluster-change.ts';
import { editedTagsOfPods } from '../../src/rules/pins.ts';
import type { Running } from '../../src/rules/running.ts';
import { unknownVersions, versions } from '../../src/rules/versions.ts';
import { printed } from '../support/printed.ts';

const [ETCD_35, ETCD_36] = [newestEtcdTag('3.5'), newestEtcdTag('3.6')];
const NODES = ['cp1', 'cp2', 'cp3'];

/** `v1.36.2`, optionally with an etcd version: `v1.36.2 3.6.16`; an image without a version: `@sha256:1`. */
function runs(text: string, images: Partial<Record<PodComponent, string>> = {}): Running {
  const [kubernetes = '', etcd = '3.6.16'] = text.split(' ');
  const image = (name: string, tag: string) => `registry.k8s.io/${name}${tag.startsWith('@') ? tag : `:${tag}`}`;
  const all = {
    etcd: image('etcd', etcd),
    'kube-apiserver': image('kube-apiserver', kubernetes),
    'kube-controller-manager': image('kube-controller-manager', kubernetes),
    'kube-scheduler': image('kube-scheduler', kubernetes),
    ...images,
  };
  const processes = Object.entries(all).map(
    ([component, name]) => [component as PodComponent, { image: name, flags: [], env: new Map(), mounts: [] }] as const,
  );
  return {
    processes: new Map(processes),
    kubelet: undefined,
    nodeName: undefined,
    held: undefined,
    hasOwnBalancer: false,
    balancerImages: new Map(),
    untrustedSni: [],
    encryption: new Map(),
    reachable: { names: [], endpoints: undefined },
  };
}

interface More {
  /** Nodes that are updated; default all. */
  readonly chosen?: readonly string[];
  /** Nodes whose newer revision was never confirmed. */
  readonly returning?: readonly string[];
  readonly kubelets?: ClusterChange['kubelets'];
  readonly etcd?: Partial<ClusterChange['etcd']>;
  readonly unseen?: readonly string[];
}

/** A change from the current versions of three control-plane nodes (one text if they are the same) to the desired one. */
function change(from: string | readonly string[], to: string, more: More = {}): ClusterChange {
  const { chosen = NODES, returning = [], kubelets = new Map(), unseen = [] } = more;
  const running = new Map(NODES.map((node, i) => [node, runs(typeof from === 'string' ? from : (from[i] ?? ''))]));
  return {
    controlPlane: [...running].flatMap(([node, now]) =>
      chosen.includes(node)
        ? [{ node, now, wanted: runs(to), isRollback: returning.includes(node), etcdData: [] }]
        : [],
    ),
    running,
    unseen,
    kubelets,
    readyApis: new Set(NODES),
    workers: [],
    served: [],
    networking: undefined,
    encryption: new Map(),
    retired: new Set(),
    isStored: async () => true,
    api: async () => undefined,
    endpointAnswers: async () => false,
    etcd: {
      answering: new Set(NODES),
      dead: new Set(),
      healthy: new Set(NODES),
      leader: 'cp1',
      versions: new Map(),
      worksAs: undefined,
      members: [],
      mayNotLose: () => [],
      mayNotAdd: () => [],
      mayNotRemove: () => [],
      ...more.etcd,
    },
  };
}

const verdict = (of: ClusterChange): string =>
  versions(of)
    .map(({ message, hint }) => `${message} → ${hint}`)
    .join('\n') || 'allowed';

const release = (text: string): Release => releaseOf(text) ?? { major: 0, minor: 0, patch: 0 };

describe('Kubernetes', () => {
  test.each<[string | readonly string[], string, RegExp]>([
    ['v1.36.2', 'v1.36.6', /^allowed$/],
    ['v1.36.6', 'v1.36.2', /^allowed$/],
    ['v1.36.2', 'v1.37.4 3.6.16', /^allowed$/],
    ['v1.36.2', 'v1.35.10', /would be downgraded from 1\.36\.2 to 1\.35\.10.* → use any patch release of 1\.36/],
    ['v1.36.2', 'v1.34.10', /would be downgraded from 1\.36\.2 to 1\.34\.10/],
    [
      'v1.33.13 3.5.21',
      'v1.37.4 3.7.3',
      new RegExp(
        `^cp1, cp2 and cp3: kube-apiserver would be upgraded from 1.33.13 to 1.37.4, .* → first \`bootstrap apply --set spec.kubernetesVersion=${newestVersion(34)}\`, then the same with ${newestVersion(35)}, ${newestVersion(36)} and v1.37.4$`,
      ),
    ],
    ['v1.31.4', 'v1.36.2', /→ first upgrade to 1\.32 with the tool that created the cluster/],
    // interrupted: continue, or return to the version that some nodes still have
    [['v1.37.4', 'v1.36.2', 'v1.36.2'], 'v1.37.4', /^allowed$/],
    [['v1.37.4', 'v1.37.4', 'v1.36.2'], 'v1.36.2', /^allowed$/],
    [['v1.37.4', 'v1.36.2', 'v1.36.2'], 'v1.35.10', /^cp1: .* to 1\.35\.10.*\ncp2 and cp3: .* to 1\.35\.10/],
  ])('the verdict on a version change from %s to %s matches %s', (from, to, expected) => {
    expect(printed(verdict(change(from, to)))).toMatch(expected);
  });

  test('can be downgraded if the newer version was never confirmed', () => {
    const back = (more: More) => verdict(change('v1.37.4', 'v1.36.2', more));
    expect(back({ returning: ['cp3'], chosen: ['cp3'] })).toBe('allowed');
    expect(back({ returning: [], chosen: ['cp3'] })).toContain('would be downgraded');
  });

  test('can be downgraded if all API servers have emulated the older minor version, but cannot start emulating it later', () => {
    const as = (running: Running, minor: string): Running => {
      const api = running.processes.get('kube-apiserver');
      const flags = [{ name: 'emulated-version', value: minor }];
      return {
        ...running,
        processes: new Map(running.processes).set('kube-apiserver', { ...api, flags } as unknown as Process),
      };
    };
    const bare = { ...runs('v1.37.4'), processes: new Map() };
    const [soaking, native, old] = [as(runs('v1.37.4'), '1.36'), runs('v1.37.4'), runs('v1.36.2')];
    const step = (now: readonly Running[], wanted: Running) => {
      const running = new Map(NODES.map((node, i) => [node, now[i] ?? old]));
      const controlPlane = [...running].map(([node, each]) => ({
        node,
        now: each,
        wanted,
        isRollback: false,
        etcdData: [],
      }));
      return verdict({ ...change('v1.36.2', 'v1.36.2'), running, controlPlane });
    };
    expect(step([soaking, soaking, soaking], old)).toBe('allowed');
    expect(step([soaking, soaking, bare], old)).toBe('allowed');
    expect(step([soaking, soaking, native], old)).toContain('would be downgraded');
    expect(step([old, old, old], soaking)).toBe('allowed');
    expect(step([soaking, old, old], soaking)).toBe('allowed');
    expect(step([bare, soaking, soaking], soaking)).toBe('allowed');
    // a finished upgrade cannot return to emulation
    expect(step([native, soaking, soaking], soaking)).toContain(
      'cp1: kube-apiserver no longer emulates its previous minor version',
    );
  });

  test('leaves no control-plane node that is not updated more than one minor version behind', () => {
    expect(printed(verdict(change(['v1.36.2', 'v1.35.7', 'v1.35.7'], 'v1.37.4', { chosen: ['cp1'] })))).toBe(
      `cp2 and cp3 would keep kube-apiserver 1.35 next to 1.37, but all must be within one minor version → first \`bootstrap apply --node cp2 --node cp3 --set spec.kubernetesVersion=${newestVersion(36)}\``,
    );
    expect(verdict(change('v1.36.2', 'v1.37.4', { chosen: ['cp1'] }))).toBe('allowed');
  });

  test('has a scheduler and controller-manager of the same or the previous minor version', () => {
    const scheduler = (tag: string) => {
      const one = change('v1.36.2', 'v1.36.6');
      const wanted = runs('v1.36.6', { 'kube-scheduler': `registry.k8s.io/kube-scheduler:${tag}` });
      return verdict({
        ...one,
        controlPlane: one.controlPlane.map((controlPlaneNode) => ({ ...controlPlaneNode, wanted })),
      });
    };
    expect(scheduler('v1.35.1')).toBe('allowed');
    // kubernetes-sigs/scheduler-plugins has its own version numbers
    expect(scheduler('v0.34.7')).toBe('allowed');
    expect(scheduler('v1.37.0')).toMatch(/cp1: the image of kube-scheduler would be too new for its kube-apiserver/);
    expect(scheduler('v1.34.0')).toMatch(/cp1: the image of kube-scheduler would be too old for its kube-apiserver/);
  });
});

describe('kubelets', () => {
  const kubelets = new Map([
    ['cp1', 'v1.36.2'],
    ['w1', 'v1.33.9'],
    ['w2', 'v1.33.9'],
  ]);

  test('may be at most three minor versions behind, also on workers', () => {
    expect(printed(verdict(change('v1.36.2', 'v1.37.4', { kubelets })))).toBe(
      "the kubelet of w1 and w2 is 1.33, more than three minors older than kube-apiserver 1.37 → first install and restart kubelet 1.36 there, or replace a pool's workers with `bootstrap nodes replace --group NAME --with PROGRAM`",
    );
    expect(verdict(change('v1.35.2', 'v1.36.4', { kubelets }))).toBe('allowed');
    // the skew already exists: continuing does not increase it
    expect(verdict(change(['v1.37.4', 'v1.36.2', 'v1.36.2'], 'v1.37.4', { kubelets }))).toBe('allowed');
  });

  test('are not newer than an API server that is downgraded', () => {
    const newer = new Map([['cp1', 'v1.37.4']]);
    const from = ['v1.37.4', 'v1.36.2', 'v1.36.2'];
    expect(verdict(change(from, 'v1.36.2', { kubelets: newer }))).toBe(
      'the kubelet of cp1 is 1.37, newer than kube-apiserver 1.36 → first install and restart kubelet 1.36 there',
    );
    // upgrading the API servers fixes it
    expect(verdict(change('v1.35.2', 'v1.36.2', { kubelets: newer }))).toBe('allowed');
  });

  test('an unknown kubelet version is reported and does not prevent the change', () => {
    const blind = change('v1.36.2', 'v1.37.4', { kubelets: 'no answer within 15 s' });
    expect(verdict(blind)).toBe('allowed');
    expect(unknownVersions(blind)).toEqual([
      expect.stringMatching(/whether all kubelets support .*no answer within 15 s/),
    ]);
    expect(unknownVersions({ ...change('v1.36.2', 'v1.36.6'), kubelets: undefined })).toEqual([]);
  });
});

describe('etcd', () => {
  const etcd = (from: string | readonly string[], to: string, more?: More) => {
    const beside = (tag: string) => `v1.36.2 ${tag}`;
    return change(typeof from === 'string' ? beside(from) : from.map(beside), beside(to), more);
  };

  test.each<[string | readonly string[], string, RegExp]>([
    ['3.6.8-0', '3.6.16-0', /^allowed$/],
    // etcd compares only the minor version
    ['3.6.16-0', '3.6.8-0', /^allowed$/],
    ['3.5.33-0', '3.6.16-0', /^allowed$/],
    ['3.6.16-0', '3.7.3-0', /^allowed$/],
    [
      '3.6.8-0',
      '3.7.3-0',
      new RegExp(
        `^cp1, cp2 and cp3: etcd would be upgraded from 3.6.8 to 3.7.3, but all members must run 3.6.11 or newer before the first one runs 3.7 → first run this command with \`--set spec.etcd.local.imageTag=${ETCD_36}\` for all control-plane nodes, then again without$`,
      ),
    ],
    ['3.5.21-0', '3.6.16-0', new RegExp(`3.5.32 or newer.* \`--set spec.etcd.local.imageTag=${ETCD_35}\``)],
    [
      '3.5.33-0',
      '3.7.3-0',
      new RegExp(`one minor version at a time → first run this command with \`--set \\S+=${ETCD_36}\` for all`),
    ],
    ['3.5.21-0', '3.7.3-0', new RegExp(`with \`--set \\S+=${ETCD_35}\`, then with \`--set \\S+=${ETCD_36}\` for all`)],
    [
      '3.4.13-0',
      '3.6.16-0',
      new RegExp(`one minor version at a time → first run this command with \`--set \\S+=${ETCD_35}\` for all`),
    ],
    ['3.6.16-0', '9999.9999.9999', /one minor version at a time/],
    ['3.7.3-0', '3.6.16-0', /would be downgraded from 3\.7\.3 to 3\.6\.16, .* `etcdctl downgrade enable 3\.6`/],
    // interrupted
    [['3.7.3-0', '3.6.16-0', '3.6.16-0'], '3.7.3-0', /^allowed$/],
    [['3.7.3-0', '3.7.3-0', '3.6.16-0'], '3.6.16-0', /^allowed$/],
    // started by a version of bootstrap without this rule: the older members must be upgraded first
    [
      ['3.7.0-0', '3.6.8-0', '3.6.8-0'],
      '3.7.3-0',
      new RegExp(`^cp2 and cp3: .*=${ETCD_36}\` for all control-plane nodes`),
    ],
    [['3.7.0-0', '3.6.8-0', '3.6.8-0'], '3.6.16-0', /^allowed$/],
  ])('the verdict on a version change from %s to %s matches %s', (from, to, expected) => {
    expect(verdict(etcd(from, to))).toMatch(expected);
  });

  test('is checked against all members, including those that are not updated', () => {
    const from = ['3.6.16-0', '3.6.16-0', '3.6.8-0'];
    expect(verdict(etcd(from, '3.7.3-0', { chosen: ['cp1'] }))).toContain('all members must run 3.6.11 or newer');
  });

  test('can be downgraded by one minor version after a downgrade was enabled', () => {
    const enabled = { etcd: { worksAs: release('3.6.0') } };
    expect(verdict(etcd('3.7.3-0', '3.6.16-0', enabled))).toBe('allowed');
    expect(verdict(etcd('3.7.3-0', '3.5.33-0', enabled))).toContain('would be downgraded');
  });

  test('is not downgraded because of an older member that does not run', () => {
    const from = ['3.7.3-0', '3.7.3-0', '3.6.16-0'];
    const healthy = new Set(['cp1', 'cp2']);
    expect(verdict(etcd(from, '3.6.16-0', { etcd: { healthy } }))).toMatch(/^cp1 and cp2: etcd would be downgraded/);
  });

  test('can return to its previous version if no member runs and the upgrade was never confirmed', () => {
    const none = { etcd: { answering: new Set<string>(), healthy: new Set<string>(), dead: new Set(NODES) } };
    expect(verdict(etcd('3.7.3-0', '3.6.16-0', none))).toContain('would be downgraded');
    expect(verdict(etcd('3.7.3-0', '3.6.16-0', { ...none, returning: NODES }))).toBe('allowed');
  });

  test('reports its version itself if its image tag does not', () => {
    const versionsSaid = new Map(NODES.map((node) => [node, '3.6.8']));
    expect(verdict(etcd('@sha256:1', '3.7.3-0', { etcd: { versions: versionsSaid } }))).toContain('3.6.8');
  });

  test('the version is reported as unknown if the image has no version', () => {
    expect(verdict(etcd('3.6.16-0', '@sha256:1'))).toBe('allowed');
    expect(unknownVersions(etcd('3.6.16-0', '@sha256:1'))).toEqual([
      'whether the upgrade is supported: an image of etcd on cp1, cp2 and cp3 has no version in its tag',
    ]);
    expect(unknownVersions(etcd('@sha256:1', '@sha256:1'))).toEqual([]);
  });
});

describe('a pinned image', () => {
  const whats = (from: string, to: string, more?: More) =>
    editedTagsOfPods(change(from, to, more)).map(({ message }) => message);

  test.each([
    ['v1.36.7@sha256:1', 'v1.36.8@sha256:1', 'kube-apiserver, kube-controller-manager and kube-scheduler'],
    ['v1.36.8@sha256:1', 'v1.36.7@sha256:1', 'kube-apiserver, kube-controller-manager and kube-scheduler'],
    ['v1.36.8 3.6.16-0@sha256:1', 'v1.36.8 3.6.18-0@sha256:1', 'etcd'],
  ])('cannot go from %s to %s, except in a rollback', (from, to, components) => {
    expect(whats(from, to)).toEqual([expect.stringContaining(`the tag of ${components} names another version`)]);
    expect(whats(from, to, { returning: NODES })).toEqual([]);
  });

  test('of the load balancer cannot get the tag of another version either', () => {
    const withKubeVip = (tag: string): Running => ({
      ...runs('v1.36.8'),
      balancerImages: new Map([['kube-vip', [`ghcr.io/kube-vip/kube-vip:${tag}@sha256:1`]]]),
    });
    const node = { node: 'cp1', now: withKubeVip('v1.2.4'), wanted: withKubeVip('v1.3.3'), etcdData: [] };
    const rejections = editedTagsOfPods({
      ...change('v1.36.8', 'v1.36.8'),
      controlPlane: [{ ...node, isRollback: false }],
    });
    expect(rejections).toMatchObject([
      { message: expect.stringContaining('the tag of kube-vip names another version') },
    ]);
  });

  test('can get a new digest, a first one, and another tag of the same version', () => {
    expect(whats('v1.36.7@sha256:1', 'v1.36.8@sha256:2')).toEqual([]);
    expect(whats('v1.36.7', 'v1.36.8@sha256:2')).toEqual([]);
    expect(whats('v1.36.8 3.6.18@sha256:1', 'v1.36.8 3.6.18-0@sha256:1')).toEqual([]);
  });
});
