import { createHash } from 'node:crypto';
import type { FileFacts, NodeFacts } from '../../src/machines/node-facts.ts';
import { type NodeFiles, nodeFilesDigest } from '../../src/node-files/node-files.ts';
import { NONE_EXPIRED } from '../../src/rollout/plan/expired.ts';
import { makePlan, type PlanInput } from '../../src/rollout/plan/make-plan.ts';
import type { EtcdSeen, Situation } from '../../src/rollout/plan/order.ts';
import { pathsToRead, planNode } from '../../src/rollout/plan/plan-node.ts';
import type { NodePlan, Plan } from '../../src/rollout/plan/types.ts';

export const MANIFESTS = '/etc/kubernetes/manifests';
export const NOW = Date.UTC(2026, 6, 28, 12);

const sha256 = (content: Buffer | string): string => createHash('sha256').update(content).digest('hex');

/** A node as a `NodeAgent` would read it. */
export interface FakeNode {
  readonly facts: NodeFacts;
  /** All files on its disk, including secrets: a plan only gets those it requests. */
  readonly disk: ReadonlyMap<string, Buffer>;
}

/** A machine without any revision. */
export function bareNode(more: Partial<NodeFacts> = {}): FakeNode {
  return {
    disk: new Map(),
    facts: {
      hostname: 'cp',
      clock: NOW,
      bootId: 'a',
      needsReboot: false,
      kubelet: { active: 'inactive', enabled: 'disabled' },
      disk: { freeBytes: 1e10, writable: true },
      etcdData: [],
      files: new Map(),
      manifests: [],
      revisions: [],
      current: undefined,
      index: [],
      transaction: undefined,
      lock: undefined,
      backup: undefined,
      restore: undefined,
      reverted: undefined,
      ...more,
    },
  };
}

/** A node whose only revision `current` is this bundle. */
export function nodeWith(fileSet: NodeFiles, current = 3, more: Partial<NodeFacts> = {}): FakeNode {
  const states = fileSet.files.map(({ path, content, mode, owner, effect }) => ({
    path,
    sha256: sha256(content),
    mode,
    owner,
    effect: effect.kind === 'pods' && effect.kubelet ? 'pods+kubelet' : effect.kind,
  }));
  return {
    disk: new Map(fileSet.files.map(({ path, content }) => [path, content])),
    facts: {
      ...bareNode().facts,
      kubelet: { active: 'active', enabled: 'enabled' },
      etcdData: ['/var/lib/etcd'],
      files: new Map(
        states.map(({ path, sha256, mode, owner }): [string, FileFacts] => [
          path,
          { type: 'file', sha256, mode, owner },
        ]),
      ),
      manifests: fileSet.files.flatMap(({ path, effect }) =>
        effect.kind === 'manifest' ? [path.slice(MANIFESTS.length + 1)] : [],
      ),
      revisions: [
        { number: current, digest: nodeFilesDigest(fileSet), at: '2026-07-01T00:00:00.000Z', by: 'ann@desk' },
      ],
      current,
      index: states,
      ...more,
    },
  };
}

/** A copy of the node on which a file was changed, or deleted with `undefined`. */
export function edited(node: FakeNode, path: string, content: Buffer | string | undefined, mode?: number): FakeNode {
  const [disk, files] = [new Map(node.disk), new Map(node.facts.files)];
  const before = files.get(path);
  if (content === undefined) {
    disk.delete(path);
    files.delete(path);
  } else {
    disk.set(path, Buffer.from(content));
    files.set(path, {
      type: 'file',
      sha256: sha256(content),
      mode: mode ?? before?.mode ?? 0o644,
      owner: before?.owner ?? 'root:root',
    });
  }
  const name = path.slice(MANIFESTS.length + 1);
  const others = node.facts.manifests.filter((each) => each !== name);
  const isManifest = path.startsWith(`${MANIFESTS}/`) && content !== undefined;
  return { disk, facts: { ...node.facts, files, manifests: isManifest ? [...others, name] : others } };
}

/** The plan for a node, which can read only the files it requests. */
export function planned(fileSet: NodeFiles, { facts, disk }: FakeNode, now = NOW): NodePlan {
  // the facts contain only requested files
  const asked = new Set([...fileSet.files, ...facts.index].map(({ path }) => path));
  const files = new Map([...facts.files].filter(([path]) => asked.has(path)));
  const seen = { ...facts, files };
  const contents = new Map(
    pathsToRead(fileSet, seen).flatMap((path) => {
      const content = disk.get(path);
      return content ? [[path, content] as const] : [];
    }),
  );
  return planNode({ fileSet, facts: seen, contents, now });
}

/** The responding members of three, the healthy ones, and the leader; the others are dead. */
export const membersSeen = (answering: readonly string[], healthy = answering, leader = healthy[0]): EtcdSeen => ({
  answering: new Set(answering),
  dead: new Set(['cp1', 'cp2', 'cp3'].filter((node) => !answering.includes(node))),
  healthy: new Set(healthy),
  leader,
});

/** The plan of a complete cluster; by default it is healthy and the first node is the leader. */
export function planOf(
  fileSets: readonly NodeFiles[],
  nodes: readonly FakeNode[],
  more: Partial<PlanInput> & { readonly etcd?: Situation['etcd'] | 'external'; readonly apis?: readonly string[] } = {},
): Plan {
  const names = fileSets.map(({ node }) => node);
  const runs = new Set(names.filter((_, i) => nodes[i]?.facts.etcdData.length));
  const { etcd = { dead: new Set(names), answering: runs, healthy: runs, leader: [...runs][0] }, apis, ...rest } = more;
  const situation: Situation = {
    nodes: fileSets.map(({ node }, i) => ({ node, facts: (nodes[i] ?? bareNode()).facts, expired: NONE_EXPIRED })),
    etcd: etcd === 'external' ? undefined : etcd,
    readyApis: new Set(apis ?? runs),
  };
  return makePlan({
    cluster: 'prod',
    situation,
    nodes: fileSets.map((fileSet, i) => planned(fileSet, nodes[i] ?? bareNode())),
    objects: runs.size ? [] : undefined,
    unknown: [],
    ...rest,
  });
}
