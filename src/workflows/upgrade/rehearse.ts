/**
 * Rehearses an upgrade without changing the cluster: starts the new etcd and kube-apiserver on a copy of its data
 * (../etcd/open-snapshot.ts), and checks that they can read all objects and accept the addons.
 */

import type { ApiClient } from '../../clients/api-client.ts';
import { retryFor } from '../../clients/api-retry.ts';
import type { ClusterDirectory, RenderedCluster } from '../../directory/cluster-directory.ts';
import { objectName } from '../../render/cluster/object.ts';
import { etcdClientURL } from '../../render/view/common.ts';
import { upgradeRelease } from '../../rollout/addons/compare-release.ts';
import { diffObject } from '../../rollout/objects/diff-objects.ts';
import { listableResources, openDiscovery, resolveObject } from '../../rollout/objects/discovery.ts';
import { readyApi } from '../../session/connections.ts';
import type { Run } from '../../session/run.ts';
import { mapConcurrent } from '../../util/concurrency.ts';
import { BootstrapError, errorText, isTimeout } from '../../util/errors.ts';
import { below, textAt } from '../../util/json.ts';
import { count, listed } from '../../util/text.ts';
import { withSlowHint } from '../../util/timeouts.ts';
import { loadDesiredAddons } from '../apply/finish/addons.ts';
import { objectsOf } from '../desired/objects.ts';
import { onOneNode, withOpenedSnapshot } from '../etcd/open-snapshot.ts';

export type RehearsalCheck = {
  readonly name: 'start' | 'objects' | 'secrets' | 'addons';
  readonly text: string;
  /** Empty if it has passed. */
  readonly problems: readonly string[];
};

/**
 * Runs the etcd and kube-apiserver of another version on a new snapshot.
 * @param directory the cluster with that version
 */
export function rehearseUpgrade(run: Run, directory: ClusterDirectory) {
  // no node is named, so `onOneNode` chooses one
  return onOneNode(run, directory, undefined, async (onNode) => {
    const { node, connections, databaseBytes: size } = onNode;
    const live = await readyApi(connections);
    // the URL at which the node reaches its own etcd member
    const [url = ''] = etcdClientURL(node.node, node.node).split(',');

    const checks: RehearsalCheck[] = [];
    const notShown = ['workloads, kubelets, kube-controller-manager and kube-scheduler'];
    const recordStart = (problems: readonly string[]) =>
      checks.push({ name: 'start', text: 'etcd and kube-apiserver start with the new images and flags', problems });

    await withOpenedSnapshot(run, onNode, { url, size }, 'all', async (opened) => {
      const { api, notReady, signal } = opened;
      recordStart(notReady.map((check) => `kube-apiserver is not ready: its check ${check} fails`));
      const { skipped, texts } = await disconnectPods(api);
      notShown.push(...texts);
      checks.push(...(await run.step('listing all objects', () => listAll(api, live, skipped, signal))));
      checks.push(await run.step('trying addons and charts', () => tryAddons(api, onNode, skipped, signal)));
    }).catch((error: unknown) => {
      // a failure to start is a result of the rehearsal; any other error is thrown
      const hasStarted = checks.length > 0;
      const isFailure = error instanceof BootstrapError && error.code === 'failed';
      if (run.signal.aborted || hasStarted || !isFailure) throw error;
      recordStart([withSlowHint(error.timedOut, error.message)]);
    });
    return { node: node.name, checks, notShown };
  });
}

/** Whether a resource cannot be tested, because it or its API group depends on pods. */
type IsSkipped = (resource: string) => boolean;

/**
 * The API server on the snapshot cannot reach any pod, so webhooks and aggregated APIs are deleted there, not in the real cluster.
 * @returns `texts`: what the rehearsal cannot test for this reason
 */
async function disconnectPods(api: ApiClient) {
  /** The names of the objects that have this field. */
  const find = async (path: string, ...field: readonly string[]) =>
    (await api.list(`/apis/${path}`))
      .filter((each) => below(each, ...field))
      .map((each) => textAt(each, 'metadata', 'name'));
  const remove = async (path: string, ...field: readonly string[]) => {
    const names = await find(path, ...field);
    for (const name of names) await api.delete(`/apis/${path}/${name}`);
    return names;
  };

  const webhooks = [
    ...(await remove('admissionregistration.k8s.io/v1/validatingwebhookconfigurations', 'webhooks')),
    ...(await remove('admissionregistration.k8s.io/v1/mutatingwebhookconfigurations', 'webhooks')),
  ];
  const aggregated = await remove('apiregistration.k8s.io/v1/apiservices', 'spec', 'service');
  const converted = await find('apiextensions.k8s.io/v1/customresourcedefinitions', 'spec', 'conversion', 'webhook');

  const groupOf = (name: string) => name.replace(/^[^.]*\.?/, '');
  const lists = {
    'admission webhooks': webhooks,
    'aggregated APIs': aggregated,
    'resources with conversion webhooks': converted,
  };
  return {
    skipped: (resource: string) => converted.includes(resource) || aggregated.map(groupOf).includes(groupOf(resource)),
    texts: Object.entries(lists)
      .filter(([, names]) => names.length)
      .map(([what, names]) => `${what}: ${listed(names, 5)}`),
  };
}

/** Lists all objects on the snapshot. That tests them, because kube-apiserver decrypts and decodes each object that it lists. */
async function listAll(
  api: ApiClient,
  live: ApiClient,
  skipped: IsSkipped,
  signal: AbortSignal,
): Promise<readonly RehearsalCheck[]> {
  const [livePaths, newPaths] = await Promise.all([listableResources(live), listableResources(api)]);
  // componentstatuses are not stored objects
  const names = [...new Set([...livePaths.keys(), ...newPaths.keys()])].filter(
    (name) => !skipped(name) && name !== 'componentstatuses',
  );

  const results = await mapConcurrent(names, async (name) => {
    const path = newPaths.get(name);
    try {
      const options = { metadataOnly: true, seconds: 60, signal };
      if (path) return { name, length: (await api.list(path, options)).length, problems: [] };
      // the new version does not serve this resource, which matters only if the running cluster has such objects
      const { length } = await live.list(livePaths.get(name) ?? '', options);
      const lost = `${name}: the new version does not serve ${count(length, 'stored object')}`;
      return { name, length, problems: length ? [lost] : [] };
    } catch (error) {
      signal.throwIfAborted();
      return { name, length: 0, problems: [withSlowHint(isTimeout(error), `${name}: ${errorText(error)}`)] };
    }
  });

  const summary = (some: typeof results, noun: string, verb: string) => {
    const total = some.reduce((sum, { length }) => sum + length, 0);
    return { text: `${count(total, noun)} can be ${verb}`, problems: some.flatMap(({ problems }) => problems) };
  };
  const secrets = results.filter(({ name }) => name === 'secrets');
  const others = results.filter(({ name }) => name !== 'secrets');
  return [
    { name: 'objects', ...summary(others, 'stored object', 'listed') },
    { name: 'secrets', ...summary(secrets, 'Secret', 'decrypted') },
  ];
}

async function tryAddons(
  api: ApiClient,
  { config, rendered }: RenderedCluster,
  skipped: IsSkipped,
  signal: AbortSignal,
): Promise<RehearsalCheck> {
  const builtin = objectsOf(config, rendered).objects;
  const { files, charts } = await loadDesiredAddons(config, builtin);

  const find = openDiscovery(api);
  const objects = [...builtin, ...files.flatMap((file) => file.objects)];
  const tryObject = async (object: (typeof objects)[number]) => {
    const found = await resolveObject(object, find);
    const group = object.apiVersion.replace(/\/?[^/]*$/, '');
    if (skipped(`${found?.resource?.plural}.${group}`)) return;
    if (!found)
      throw new Error(`${objectName(object)}: the new version does not serve this kind in ${object.apiVersion}`);
    await diffObject(api, found, retryFor(10, signal));
  };

  const attempts = [
    ...objects.map((object) => () => tryObject(object)),
    // without the option `change`, this is a dry run
    ...charts.map((chart) => () => upgradeRelease(api, chart, { signal })),
  ];
  const problems = await mapConcurrent(attempts, (attempt) => attempt().then(() => [], errorText), 4);
  signal.throwIfAborted();

  const text = `the built-in objects, ${count(files.length, 'addon')} and ${count(charts.length, 'chart')} pass a dry run`;
  return { name: 'addons', text, problems: problems.flat() };
}
