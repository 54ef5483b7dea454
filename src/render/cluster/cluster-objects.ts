import { type Cluster, hasKubeVip } from '../../config/cluster.ts';
import { configWithProtections } from '../../config/merge/protected-flags.ts';
import { API_KINDS, apiKind, apiVersionOf, applyRank } from '../../kubernetes/api/api-kinds.ts';
import { isProtectedKind } from '../../kubernetes/api/protected-kinds.ts';
import { kubeVipUser } from '../../pki/inventory.ts';
import type { Pki } from '../../pki/pki.ts';
import { READERS } from '../../pki/reader.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError, errorAt } from '../../util/errors.ts';
import { below, isMap, type Json, type JsonMap, mapOf, withEntries } from '../../util/json.ts';
import { sha256 } from '../../util/sha256.ts';
import { didYouMean } from '../../util/text.ts';
import { emitYaml } from '../../util/yaml-emit.ts';
import type { RenderContext } from '../context.ts';
import { mergePatch } from '../manifests/patch.ts';
import { stampTemplate } from '../manifests/stamp.ts';
import { placeOfLine } from '../template/fill.ts';
import { parseFilled } from '../template/parse.ts';
import { type Template, type TemplateName, templateOf } from '../template/template.ts';
import { resolvConfs } from '../view/kubelet.ts';
import { isDeletable, isMonitored, monitoringView } from './monitoring.ts';
import { type ClusterObject, type ClusterObjects, isBinding, nodeMarks, objectName } from './object.ts';
import { withoutSecretSettings } from './public-settings.ts';
import {
  clusterInfoView,
  coreDnsView,
  corefileView,
  flannelView,
  kubeadmConfigView,
  kubeProxyView,
  kubeRouterView,
  workerKubeletView,
} from './views.ts';

/** Renders the objects that `apply` sends to the API from `templates/cluster`, as opposed to the files that it installs on nodes. */

/**
 * The API objects that a cluster needs: the same that kubeadm of this version creates, so that `kubeadm join` works. Pure.
 * @param keepsSecrets the ConfigMaps for kubeadm get the secret settings too
 * @throws BootstrapError `cluster-file` if a template of the user contains anything else
 */
export function clusterObjects(
  cluster: Cluster,
  pki: Pick<Pki, 'authorities'>,
  context: RenderContext,
  keepsSecrets = false,
): ClusterObjects {
  const published = (settings: JsonMap) => (keepsSecrets ? settings : withoutSecretSettings(cluster, settings));
  const renderObjects = objectRenderer(cluster, context);
  const withKubeletSettings = (config: JsonMap) => {
    const merged = context.catalogue.canonicalKubeletConfig(
      mergePatch(config, cluster.common.kubelet.config),
    ) as JsonMap;
    // on workers that join with kubeadm, the kubelet itself must set the kernel parameters
    return withEntries(published(configWithProtections(merged, cluster.common.kubelet.config)), {
      protectKernelDefaults: undefined,
    });
  };

  const kubeVip = (services: boolean) =>
    hasKubeVip(cluster)
      ? withExactSubjects(renderObjects('cluster/kube-vip.yaml', kubeVipView(cluster, services)))
      : [];

  const { users, groups } = cluster.access.admins;
  const subjects = [
    ...users.map((name) => ({ kind: 'User', name })),
    ...groups.map((name) => ({ kind: 'Group', name })),
  ];
  const admins = withExactSubjects(renderObjects('cluster/admins.yaml', { subjects }));

  const objects = [
    ...renderObjects('cluster/access.yaml', {}),
    ...(subjects.length ? admins : []),
    ...withExactSubjects(renderObjects('cluster/readers.yaml', { readers: READERS })),
    ...renderObjects('cluster/kubeadm-config.yaml', kubeadmConfigView(cluster, published)),
    ...renderObjects('cluster/kubelet-config.yaml', workerKubeletView(cluster), (template) =>
      changeConfig('kubelet-config', 'kubelet', template, withKubeletSettings),
    ),
    ...renderObjects('cluster/bootstrap-tokens.yaml', {}),
    ...renderObjects('cluster/cluster-info.yaml', clusterInfoView(cluster, pki)),
    ...kubeVip(cluster.loadBalancer.services === true),
    ...workloads(cluster, context),
  ];
  checkUnique(objects);

  // the objects of disabled features, which are deleted if they exist. `kubeVip(true)` includes those for Services
  const usedNames = new Set(objects.map(objectName));
  const unused = [
    ...(subjects.length ? [] : admins),
    ...monitoring(cluster, context).filter((each) => isDeletable(each) && !isMonitored(cluster, each)),
    ...[...kubeVip(true), ...READER_BINDINGS].filter((each) => !usedNames.has(objectName(each))),
  ].filter((each) => !isProtectedKind(each));
  return { objects: [...objects].sort((a, b) => applyRank(a) - applyRank(b)), nodes: nodeMarks(cluster), unused };
}

const kubeVipView = ({ controlPlaneNodes }: Cluster, services: boolean) => ({
  nodes: controlPlaneNodes.map((node) => ({ user: kubeVipUser(node) })),
  services,
});

/** Fills the templates of the objects that depend on settings and need no keys, so that `fillAll` can record how they are filled. */
export function fillObjectTemplates(cluster: Cluster, context: RenderContext): void {
  const renderObjects = objectRenderer(cluster, context);
  if (hasKubeVip(cluster))
    renderObjects('cluster/kube-vip.yaml', kubeVipView(cluster, cluster.loadBalancer.services === true));
  renderObjects(
    'cluster/kubeadm-config.yaml',
    kubeadmConfigView(cluster, (settings) => withoutSecretSettings(cluster, settings)),
  );
  renderObjects('cluster/kubelet-config.yaml', workerKubeletView(cluster));
  workloads(cluster, context);
}

/** CoreDNS, flannel, kube-router, kube-proxy and the objects for monitoring, unless they are disabled. */
export function workloads(cluster: Cluster, context: RenderContext): readonly ClusterObject[] {
  const renderObjects = objectRenderer(cluster, context);
  const objects: ClusterObject[] = [];

  if (!cluster.dns.disabled) {
    const corefile = templateOf(context, 'cluster/Corefile').fill(corefileView(cluster), { cluster });
    const coreDns = renderObjects('cluster/coredns.yaml', coreDnsView(cluster, corefile));
    // CoreDNS reads the name servers of its kubelet's resolv.conf only at startup; it reloads the Corefile automatically
    objects.push(...restartedWith(coreDns, resolvConfs(cluster)));
  }

  if (cluster.networking.plugin === 'flannel')
    objects.push(...restartedWithConfig(renderObjects('cluster/flannel.yaml', flannelView(cluster))));
  if (cluster.networking.networkPolicy)
    objects.push(...renderObjects('cluster/kube-router.yaml', kubeRouterView(cluster)));

  if (!cluster.proxy.disabled) {
    const kubeProxy = renderObjects('cluster/kube-proxy.yaml', kubeProxyView(cluster), (template) =>
      changeConfig('kube-proxy', 'config.conf', template, (config) => mergePatch(config, cluster.proxy.config)),
    );
    objects.push(...restartedWithConfig(kubeProxy));
  }

  if (cluster.monitoring) objects.push(...monitoring(cluster, context).filter((each) => isMonitored(cluster, each)));
  return objects;
}

const monitoring = (cluster: Cluster, context: RenderContext) =>
  withExactSubjects(objectRenderer(cluster, context)('cluster/monitoring.yaml', monitoringView(cluster)));

/** For the bindings that only bootstrap creates. Those that kubeadm creates too may have subjects that users have added. */
const withExactSubjects = (objects: readonly ClusterObject[]): readonly ClusterObject[] =>
  objects.map((each) => (isBinding(each) ? { ...each, hasExactSubjects: true } : each));

/** These bindings are deleted if the user's template disables read-only access. */
const READER_BINDINGS = withExactSubjects(
  [
    { kind: 'ClusterRoleBinding', namespace: undefined },
    { kind: 'RoleBinding', namespace: 'kube-system' },
  ].map((each) => ({ ...each, apiVersion: 'rbac.authorization.k8s.io/v1', name: READERS, data: {} })),
);

/** Returns a function that fills a template and parses the objects in it. */
const objectRenderer =
  (cluster: Cluster, context: RenderContext) =>
  (name: TemplateName, view: object, change?: (template: Template) => Change): readonly ClusterObject[] => {
    const found = templateOf(context, name);
    return parseObjects(found.fill(view, { cluster }), found, change?.(found));
  };

/** Restarts the pods when their ConfigMap changes. Neither flanneld nor kube-proxy (cmd/kube-proxy/app/options.go) notices an update. */
function restartedWithConfig(objects: readonly ClusterObject[]): readonly ClusterObject[] {
  const configs = objects
    .filter(({ kind }) => kind === 'ConfigMap')
    .map(({ name, data }) => [name, data['data'] ?? null] as const);
  return restartedWith(objects, configs);
}

/** Makes the pods of these workloads restart when `inputs` changes. */
function restartedWith(objects: readonly ClusterObject[], inputs: Json): readonly ClusterObject[] {
  const digest = sha256(JSON.stringify(inputs));
  // only workloads have a pod template; other objects are not changed
  return objects.map((object) => ({ ...object, data: stampTemplate(object.data, digest) }));
}

function checkUnique(objects: readonly ClusterObject[]): void {
  const names = objects.map(objectName);
  const lastIndex = new Map(names.map((name, i) => [name, i]));
  const twice = names.find((name, i) => lastIndex.get(name) !== i);
  if (twice === undefined) return;
  throw new BootstrapError('cluster-file', `the templates contain ${twice} twice`, {
    hint: `check your templates in cluster/, which ${suggest('bootstrap templates list')} shows`,
  });
}

/** Changes an object before the maps in its `data` are converted to YAML text. */
type Change = (data: JsonMap) => JsonMap;

/**
 * Parses the API objects of a filled template, which are separated by `---`. A map in the `data` of a ConfigMap is converted to
 * YAML text, so that templates are readable and values cannot change the structure.
 * @throws BootstrapError with the template if it contains anything else
 */
function parseObjects(text: string, template: Template, change: Change = (data) => data): readonly ClusterObject[] {
  const lines = text.split('\n');
  const separators = [...lines.keys()].filter((i) => /^---\s*$/.test(lines[i] ?? ''));
  const starts = [0, ...separators.map((i) => i + 1)];

  return starts.flatMap((start, n) => {
    const body = lines.slice(start, separators[n] ?? lines.length);
    const hasOnlyComments = body.every((line) => /^\s*(?:#.*)?$/.test(line));
    if (hasOnlyComments) return [];

    const data = parseFilled(body.join('\n'), template, start);
    return [toClusterObject(withTexts(change(data)), template, start + 1)];
  });
}

/** Applies `change` to a map in the `data` of this ConfigMap; other objects are not changed. */
function changeConfig(name: string, key: string, template: Template, change: (config: JsonMap) => Json): Change {
  return (object) => {
    if (object['kind'] !== 'ConfigMap' || below(object, 'metadata', 'name') !== name) return object;

    const data = object['data'];
    const config = below(data, key);
    if (!isMap(data) || !isMap(config))
      throw invalid(template, 1, `ConfigMap ${name} must have a map at data[${JSON.stringify(key)}]`);

    return withEntries(object, { data: withEntries(data, { [key]: change(config) }) });
  };
}

/** Converts the maps in the `data` of a ConfigMap to YAML text. */
function withTexts(object: JsonMap): JsonMap {
  const data = object['data'];
  if (object['kind'] !== 'ConfigMap' || !isMap(data)) return object;
  const texts = Object.entries(data).map(([key, value]) => [key, isMap(value) ? emitYaml(value) : value] as const);
  return withEntries(object, { data: mapOf(texts) });
}

/** Reads and validates the kind, name and namespace of an object. */
function toClusterObject(data: JsonMap, template: Template, line: number): ClusterObject {
  const text = (...path: readonly string[]) => {
    const value = below(data, ...path);
    return typeof value === 'string' && value !== '' ? value : undefined;
  };

  const apiVersion = text('apiVersion');
  const kind = text('kind');
  const name = text('metadata', 'name');
  if (apiVersion === undefined || kind === undefined || name === undefined) {
    throw invalid(template, line, 'an object needs apiVersion, kind and metadata.name');
  }

  const known = apiKind(apiVersion, kind);
  if (!known) {
    const version = apiVersionOf(kind);
    const hint = version
      ? `${kind} exists in ${version}`
      : (didYouMean(kind, API_KINDS) ?? `known: ${API_KINDS.join(', ')}`);
    throw invalid(template, line, `${kind} (${apiVersion}) is not a supported kind`, hint);
  }

  const namespace = text('metadata', 'namespace');
  if (known.namespaced !== (namespace !== undefined)) {
    const problem = known.namespaced ? 'needs metadata.namespace' : 'must not have a namespace';
    throw invalid(template, line, `${objectName({ kind, namespace, name })} ${problem}`);
  }

  return { apiVersion, kind, namespace, name, data };
}

function invalid(template: Template, line: number, problem: string, hint?: string): BootstrapError {
  const { file, builtin } = template;
  const diagnostic = errorAt(placeOfLine(template, line), `after filling: ${problem}`, hint);
  const code = builtin ? 'internal' : 'cluster-file';
  return new BootstrapError(code, `the template ${file} is invalid`, { diagnostics: [diagnostic] });
}
