import type { DefaultVersions } from '../../kubernetes/versions/default-versions.ts';
import { isNearOrPast } from '../../kubernetes/versions/end-of-life.ts';
import { byVersion, containerdSupport, endsOfLife, kubeadmTags, newestHelm, type Upstream } from './upstream.ts';

/** For `npm run versions`: finds the default versions that upstream has superseded. */

/** One value of `versions.json`, and that of upstream. */
export interface Row {
  readonly name: string;
  readonly ours: string;
  readonly theirs: string;
  /** What a maintainer must do about the difference. If undefined, `--update` takes upstream's value. */
  readonly decision?: string;
}

const minorOf = (tag: string): string => /\d+\.\d+/.exec(tag)?.[0] ?? '';

/**
 * Compares all default versions with upstream.
 * @returns the rows of the report, and `ours` with all changes that need no decision: newer patches and changed dates
 */
export async function compare(ours: DefaultVersions, upstream: Upstream, now: number) {
  const rows: Row[] = [];

  /** Takes upstream's value. */
  const follow = (name: string, current: string, theirs: string): string => {
    rows.push({ name, ours: current, theirs });
    return theirs;
  };

  /** Leaves a difference to a person, unless that version was declined before. */
  const requestDecision = (name: string, current: string, theirs: string, decision: string): void => {
    if (current !== theirs && !ours.declined.includes(`${name} ${theirs}`))
      rows.push({ name, ours: current, theirs, decision });
  };

  /** Takes the newest patch of our minor version. If the registry lists only older ones, or none, a person must decide. */
  const followPatch = (name: string, current: string, tags: readonly string[]): string => {
    const newest = releasesLike(current, tags).findLast((tag) => minorOf(tag) === minorOf(current)) ?? '';
    if (byVersion(newest, current) >= 0) return follow(name, current, newest);
    requestDecision(name, current, newest || 'none', 'the registry does not list our tag');
    return current;
  };

  const reportNewerMinor = (name: string, current: string, tags: readonly string[], decision: string): void => {
    const newest = minorOf(releasesLike(current, tags).at(-1) ?? '');
    if (byVersion(newest, minorOf(current)) > 0) requestDecision(name, minorOf(current), newest, decision);
  };

  const followImage = async (name: string, repository: string, current: string): Promise<string> => {
    const tags = await upstream.tags(`${repository}/${name}`);
    const newest = followPatch(name, current, tags);
    reportNewerMinor(name, current, tags, 'read its release notes');
    return newest;
  };

  const apiServerTags = await upstream.tags('registry.k8s.io/kube-apiserver');
  const coreDnsTags = await upstream.tags('registry.k8s.io/coredns/coredns');
  const ends = await endsOfLife(upstream);
  const kubernetes = await mapValues(ours.kubernetes, async (minor, each) => {
    const name = `kubernetes ${minor}`;
    const newest = followPatch(name, each.newest, apiServerTags);
    const endOfLife = follow(`${name} end of life`, each.endOfLife, ends.get(minor) ?? each.endOfLife);

    const kubeadm = await kubeadmTags(upstream, newest);
    const decision = `kubeadm ${newest} uses it; compare with \`npm run conformance\``;
    requestDecision(`${name} etcd`, each.etcd, minorOf(kubeadm.etcd), decision);
    requestDecision(`${name} coreDns`, minorOf(each.coreDns), minorOf(kubeadm.coreDns), decision);
    requestDecision(`${name} pause`, each.pause, kubeadm.pause, decision);
    return { ...each, newest, endOfLife, coreDns: followPatch(`${name} coreDns`, each.coreDns, coreDnsTags) };
  });

  const newestKnown = Object.values(kubernetes).at(-1)?.newest ?? '';
  reportNewerMinor('kubernetes', newestKnown, apiServerTags, 'add the minor version (docs/maintaining.md)');
  const defaultEnd = kubernetes[ours.default]?.endOfLife ?? '';
  if (isNearOrPast(defaultEnd, now))
    requestDecision('default', ours.default, minorOf(newestKnown), `${ours.default} gets no fixes after ${defaultEnd}`);

  const runtimes = await containerdSupport(upstream);
  if (byVersion(runtimes.newest, ours.defaultContainerd) > 0)
    requestDecision(
      'containerd',
      ours.defaultContainerd,
      runtimes.newest,
      'if it is an LTS version, test it and change defaultContainerd',
    );
  for (const [minor, supported] of runtimes.rows) {
    const name = `containerd for ${minor}`;
    if (minor in kubernetes)
      requestDecision(name, ours.containerd[minor] ?? 'none', supported, 'changes the checks of machines');
  }

  const etcdTags = await upstream.tags('registry.k8s.io/etcd');
  const etcd = await mapValues(ours.etcd, async (minor, tag) => followPatch(`etcd ${minor}`, tag, etcdTags));
  reportNewerMinor('etcd', Object.values(etcd).at(-1) ?? '', etcdTags, 'add its flags and the rules for its upgrade');

  const images = await mapValues(ours.images, async (name, { repository, tag }) => ({
    repository,
    tag: await followImage(name, repository, tag),
  }));
  const cilium = await followImage('cilium', 'quay.io/cilium/charts', ours.cilium);

  const helm = await newestHelm(upstream, ours.helm);
  if (byVersion(helm, ours.helm) > 0)
    requestDecision('helm', ours.helm, helm, "needs conda-forge's package, and its checksum in src/build/helm.ts");

  const updated: DefaultVersions = { ...ours, kubernetes, etcd, images, cilium };
  return { rows, updated };
}

/** The tags that differ from this one only in their numbers, oldest first: no release candidates, variants or architectures. */
function releasesLike(current: string, tags: readonly string[]): readonly string[] {
  const formOf = (tag: string) => tag.replaceAll(/\d+/g, '0');
  return tags.filter((tag) => formOf(tag) === formOf(current)).sort(byVersion);
}

/** One at a time, so that the rows have a fixed order. */
async function mapValues<K extends string, V>(
  record: Readonly<Record<K, V>>,
  change: (key: K, value: V) => Promise<V>,
): Promise<Readonly<Record<K, V>>> {
  const changed: Record<K, V> = { ...record };
  for (const key of Object.keys(record) as K[]) changed[key] = await change(key, record[key]);
  return changed;
}
