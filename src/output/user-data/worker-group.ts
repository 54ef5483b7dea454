import { parse } from 'yaml';
import { allNodes, type Cluster } from '../../config/cluster.ts';
import { asBoolean, asText, at, entriesOf } from '../../config/tree.ts';
import { isWildcard } from '../../kubernetes/values/addresses.ts';
import { makeNodeFiles, type NodeFile, type NodeFiles } from '../../node-files/node-files.ts';
import type { RenderContext } from '../../render/context.ts';
import {
  KUBELET_CLIENT_CERTIFICATE,
  KUBELET_CLIENT_KEY,
  KUBELET_CONFIG,
  KUBELET_DROP_IN,
  KUBELET_KUBECONFIG,
  KUBERNETES,
  PKI,
} from '../../render/layout.ts';
import { emitUnit, parseUnit } from '../../render/machine/systemd-unit.ts';
import { templateOf, templatePlace } from '../../render/template/template.ts';
import { BootstrapError, type Diagnostic, warningAt } from '../../util/errors.ts';
import { textAt } from '../../util/json.ts';
import { didYouMean } from '../../util/text.ts';
import { emitYaml } from '../../util/yaml-emit.ts';

/**
 * Turns the files of one placeholder worker into files that any number of machines can share (`user-data --workers GROUP`). Such machines
 * join with a bootstrap token.
 */

/** The same path as with `kubeadm join`. */
export const BOOTSTRAP_KUBECONFIG = `${KUBERNETES}/bootstrap-kubelet.conf`;

/** The user in it, also as with kubeadm (discovery.go, TokenUser). */
const USER = 'tls-bootstrap-token-user';

/**
 * The value of a `--set` option that adds a placeholder worker for this run. The user-data for all machines of a group is rendered from
 * that worker. Its kubelet uses the name and address of the machine, and requests its certificates from the cluster.
 * @throws BootstrapError `usage` if the name cannot be used
 */
export function groupEntry(cluster: Cluster, group: string): string {
  checkGroupName(cluster, group);

  const groupSettings = at(cluster.spec, ['nodeGroups', group]);
  const setting = (...path: readonly string[]) =>
    at(groupSettings, ['kubelet', ...path]) ?? at(cluster.spec, ['kubelet', ...path]);
  const nodeIp = asText(setting('extraArgs', 'node-ip'));
  if (nodeIp !== undefined && !isWildcard(nodeIp))
    throw invalidGroup(
      group,
      `all its machines would have the node-ip ${nodeIp}`,
      `remove it, and set spec.nodeGroups.${group}.nodeSubnet to the range of the machines`,
    );

  const { networkPolicy, podSubnets, serviceSubnets } = cluster.networking;
  const needsBothFamilies = networkPolicy && podSubnets.length > 1;
  // without node-ip or a cloud provider, a kubelet reports only one address (pkg/kubelet/nodestatus/setters.go)
  if (needsBothFamilies && !cluster.hasCloudProvider && !at(groupSettings, ['nodeSubnet']))
    throw invalidGroup(
      group,
      'its Nodes would have only one address, but spec.networking.networkPolicy needs one of each IP family',
      `set spec.nodeGroups.${group}.nodeSubnet to the IPv4 and the IPv6 range of the machines`,
    );

  // validation requires addresses, so the placeholder gets ones that are reserved for documentation (RFC 5737, RFC 3849)
  const isIpv6First = serviceSubnets[0]?.includes(':');
  const addresses = isIpv6First ? ['2001:db8::1', '192.0.2.1'] : ['192.0.2.1', '2001:db8::1'];
  // a kubelet prefers an IPv4 address unless node-ip is ::
  const family = isIpv6First ? '::' : null;

  const entry = {
    name: group,
    ...(groupSettings && { group }),
    role: 'worker',
    addresses: needsBothFamilies ? addresses : addresses.slice(0, 1),
    kubelet: {
      serverCertificates: false,
      ...(asBoolean(setting('serverCertificates')) && { config: { serverTLSBootstrap: true } }),
      extraArgs: {
        'hostname-override': null,
        // with nodeSubnet, user-data replaces the placeholder's addresses by a variable (node-ip.ts)
        'node-ip': at(groupSettings, ['nodeSubnet']) ? addresses[0] : (nodeIp ?? family),
        'bootstrap-kubeconfig': BOOTSTRAP_KUBECONFIG,
      },
    },
  };
  return `spec.nodes.append=${JSON.stringify([entry])}`;
}

const GROUP_NAME = /^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$/;

function checkGroupName(cluster: Cluster, group: string): void {
  const reject = (why: string, hint: string) => invalidGroup(group, why, hint);
  if (!GROUP_NAME.test(group))
    throw reject('is not a valid name for a group', 'use lowercase letters, digits and -, such as --workers pool1');
  if (allNodes(cluster).some(({ name }) => name === group))
    throw reject('is the name of a node in the cluster file', `use a different name, or --node ${group} for this node`);
  if (!cluster.controlPlaneNodes.length)
    throw reject('needs a cluster with an API server', 'use --node for each worker');

  if (lacksGroup(cluster, group))
    throw reject('is not in spec.nodeGroups', didYouMean(group, groupNames(cluster)) ?? `add \`${group}: {}\` there`);
}

const groupNames = ({ spec }: Cluster) => entriesOf(at(spec, ['nodeGroups'])).map(([name]) => name);

/**
 * Whether the name is probably a typo. It needs no entry in spec.nodeGroups, unless the cluster file defines other groups
 * there.
 */
export const lacksGroup = (cluster: Cluster, group: string): boolean =>
  groupNames(cluster).length > 0 && !groupNames(cluster).includes(group);

const invalidGroup = (group: string, why: string, hint: string): BootstrapError =>
  new BootstrapError('usage', `--workers ${group}: ${why}`, { hint });

/** A template tag that uses `nodeName` or `nodeAddress`, except in the flags that {@link groupEntry} removes. */
const NODE_TAG =
  /(?<!\\)\{\{~?\s*(?:yaml|word|text|flag(?! "(?:hostname-override|node-ip)"))[^{}]*(?:[ /]|@root\.)(nodeName|nodeAddress)\b/;

/** Warns about templates of the user that need the name or address of a machine, which a group does not have. */
export function checkGroupTemplates(
  cluster: Cluster,
  { templates }: RenderContext,
  group: string,
): readonly Diagnostic[] {
  const node = cluster.workers.find(({ name }) => name === group);
  if (!node) return [];

  const entries = [...node.files, ...node.patches, ...node.staticPods.map(({ source }) => source)];
  const used = [
    ...entries.flatMap(({ template }) => (template?.isFilled ? template : [])),
    ...[...templates.values()].filter(({ builtin, name }) => !builtin && /^(?:kubelet|containerd)\//.test(name)),
  ];

  const warnings: Diagnostic[] = [];
  for (const { file, text = '' } of used) {
    for (const [i, line] of text.split('\n').entries()) {
      const name = NODE_TAG.exec(line)?.[1];
      if (!name) continue;

      const value = name === 'nodeName' ? group : node.addresses[0];
      const message = `${name} is "${value}" on all machines of the group`;
      const hint = 'look it up on the machine, or use --node for each worker';
      warnings.push(warningAt(templatePlace(file, i + 1, 1), message, hint));
    }
  }
  return warnings;
}

/** The file with the trusted CAs on nodes in the cluster file. */
const CA_BUNDLE = `${PKI}/ca-bundle.crt`;
/** The file with the trusted CAs on nodes that have joined with kubeadm. */
const KUBEADM_CA = `${PKI}/ca.crt`;

/**
 * Replaces the client certificate of the kubelet by a bootstrap token, with which it requests its own. The result has the same files as
 * after `kubeadm join`, so the commands that `bootstrap` suggests for such nodes, for example during a CA rotation, work here too.
 */
export function withToken(fileSet: NodeFiles, token: string): NodeFiles {
  const contentOf = (path: string) => fileSet.files.find((file) => file.path === path)?.content.toString() ?? '';
  const server = textAt(parse(contentOf(KUBELET_KUBECONFIG)), 'clusters', 0, 'cluster', 'server');
  const cluster = { 'certificate-authority-data': Buffer.from(contentOf(CA_BUNDLE)).toString('base64'), server };
  const kubeconfig = {
    apiVersion: 'v1',
    clusters: [{ cluster, name: 'kubernetes' }],
    contexts: [{ context: { cluster: 'kubernetes', user: USER }, name: 'kubernetes' }],
    'current-context': 'kubernetes',
    kind: 'Config',
    users: [{ name: USER, user: { token } }],
  };

  const files = fileSet.files.flatMap((file): readonly NodeFile[] => {
    switch (file.path) {
      case KUBELET_KUBECONFIG:
        return [{ ...file, path: BOOTSTRAP_KUBECONFIG, sensitive: true, content: Buffer.from(emitYaml(kubeconfig)) }];
      case KUBELET_CONFIG:
      case KUBELET_DROP_IN:
        return [{ ...file, content: Buffer.from(file.content.toString().replaceAll(CA_BUNDLE, KUBEADM_CA)) }];
      case CA_BUNDLE:
        return [{ ...file, path: KUBEADM_CA }];
      case KUBELET_CLIENT_CERTIFICATE:
      case KUBELET_CLIENT_KEY:
        return [];
      default:
        return [file];
    }
  });
  return makeNodeFiles(fileSet.node, fileSet.directories, files);
}

/**
 * Adds labels to the kubelet's `--node-labels`. It edits the rendered drop-in, so that the labels are also set if the user has replaced
 * that flag or the template.
 */
export function withLabels(
  fileSet: NodeFiles,
  labels: Readonly<Record<string, string>>,
  context: RenderContext,
): NodeFiles {
  const flag = '--node-labels=';
  const added = Object.entries(labels).map((label) => label.join('='));

  const files = fileSet.files.map((file) => {
    if (file.path !== KUBELET_DROP_IN) return file;

    const unit = parseUnit(file.content.toString(), templateOf(context, 'kubelet/20-bootstrap.conf'));
    const command = [...unit.command];
    const index = command.findLastIndex((word) => word.startsWith(flag));
    const own = command[index]?.slice(flag.length);
    command[index < 0 ? command.length : index] = flag + (own ? [own, ...added] : added).join();
    return { ...file, content: Buffer.from(emitUnit({ ...unit, command })) };
  });
  return makeNodeFiles(fileSet.node, fileSet.directories, files);
}

/** The files with secrets that `withToken` keeps, such as registry logins. */
export function secretPaths(files: readonly NodeFile[]): readonly string[] {
  const replaced = [KUBELET_KUBECONFIG, KUBELET_CLIENT_CERTIFICATE, KUBELET_CLIENT_KEY];
  return files.filter(({ sensitive, path }) => sensitive && !replaced.includes(path)).map(({ path }) => path);
}
