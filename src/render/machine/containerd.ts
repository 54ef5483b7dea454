import { parse, stringify } from 'smol-toml';
import type { Cluster } from '../../config/cluster.ts';
import { isSecret } from '../../config/secrecy/secrecy.ts';
import { type Registries, urlOf } from '../../config/sections/registries.ts';
import { asText } from '../../config/tree.ts';
import { registryOf } from '../../kubernetes/api/manifest.ts';
import type { Pki } from '../../pki/pki.ts';
import { below, type Json, textAt } from '../../util/json.ts';
import type { NodeInput } from '../context.ts';
import { CONTAINERD_DIR, CONTAINERD_DROP_IN, CONTAINERD_LOGINS, REGISTRY_HOSTS } from '../layout.ts';
import { type DraftFile, draftFile } from '../node-files.ts';
import { templateOf } from '../template/template.ts';
import { hasOwnPause, managesContainerd, sandboxImage, usesContainerd } from './machine-options.ts';

/** Renders the configuration files of containerd. */

/** The plugin's name in containerd 1. start.sh translates it for containerd 2. */
const CRI = 'io.containerd.grpc.v1.cri';

/** containerd's files on a node: registries, the proxy, and the user's own settings. */
export function containerdFiles(input: NodeInput): readonly DraftFile[] {
  const { cluster, node } = input;
  const isManaged = managesContainerd(cluster, node);
  const proxy = usesContainerd(node) ? cluster.httpProxy : undefined;
  const textFile = (path: string, content: string) => draftFile(path, 0o644, () => content);
  const hosts = hostFiles(cluster.registries).map(([path, content]) => textFile(`${REGISTRY_HOSTS}/${path}`, content));
  if (!isManaged && !proxy) return hosts;

  const unit = ['[Service]'];
  if (proxy) unit.push(`Environment=HTTP_PROXY=${proxy.url} HTTPS_PROXY=${proxy.url} NO_PROXY=${proxy.noProxy.join()}`);
  if (isManaged) unit.push('ExecStart=', `ExecStart=/bin/sh ${CONTAINERD_DIR}/start.sh`);

  const files = [
    ...hosts,
    textFile(CONTAINERD_DROP_IN, `${unit.join('\n')}\n`),
    textFile(`${CONTAINERD_DIR}/checks`, checksOf(cluster).join('\n').concat('\n')),
    ...(isManaged ? settingsFiles(input) : []),
  ];
  return files.map((file) => ({ ...file, effect: { kind: 'runtime' } }));
}

/** start.sh, and the TOML files that it merges into the machine's own configuration in the order of their names. */
function settingsFiles(input: NodeInput): readonly DraftFile[] {
  const { cluster, node } = input;
  const { hosts, mirrors } = cluster.registries;
  const script = templateOf(input, 'containerd/start.sh').fill({}, input);
  const criSettings = {
    ...(hasOwnPause(cluster) && { sandbox_image: sandboxImage(cluster) }),
    ...(hosts.size + mirrors.size > 0 && { registry: { config_path: REGISTRY_HOSTS } }),
  };
  const hasLogins = hosts.values().some(({ credentials }) => credentials);
  const isEncrypted = cluster.sources.some(
    ({ state, at }) => state !== 'plain' && at.path.endsWith('containerd.config'),
  );

  return [
    draftFile(`${CONTAINERD_DIR}/start.sh`, 0o644, () => script),
    draftFile(`${CONTAINERD_DIR}/10-bootstrap.toml`, 0o644, () => stringify({ plugins: { [CRI]: criSettings } })),
    ...(hasLogins ? [draftFile(CONTAINERD_LOGINS, 0o600, (pki) => loginsText(cluster.registries, pki), true)] : []),
    ...node.containerdConfigs.map((text, i) => {
      const path = `${CONTAINERD_DIR}/3${i}-user.toml`;
      const sensitive = isEncrypted || isSecret({ kind: 'file', path, content: text });
      return draftFile(path, sensitive ? 0o600 : 0o644, () => text, sensitive);
    }),
  ];
}

/** https://github.com/containerd/containerd/blob/main/docs/hosts.md */
function hostFiles(registries: Registries): readonly (readonly [path: string, text: string])[] {
  const { mirrors, hosts } = registries;
  const files: [path: string, text: string][] = [];
  for (const name of new Set([...mirrors.keys(), ...hosts.keys()])) {
    files.push([`${name}/hosts.toml`, hostsToml(registries, name)]);
    const ca = hosts.get(name)?.ca;
    if (ca) files.push([`${name}/ca.crt`, ca]);
  }
  return files;
}

function hostsToml(registries: Registries, name: string): string {
  const { mirrors, hosts } = registries;
  const ca = (host: string) => (hosts.get(host)?.ca ? [`ca = "${REGISTRY_HOSTS}/${host}/ca.crt"`] : []);

  const lines = hosts.get(name)?.isPlain ? [`server = "http://${name}"`] : ca(name);
  for (const mirror of new Set(mirrors.get(name))) {
    lines.push(`[host."${urlOf(registries, mirror)}"]`, 'capabilities = ["pull", "resolve"]');
    // for a host without a path, containerd adds /v2 itself
    if (mirror.includes('/')) lines.push('override_path = true');
    lines.push(...ca(registryOf(mirror)));
  }

  // containerd 1 ignores a file without this table
  if (!mirrors.has(name)) lines.push('[host]');
  return `${lines.join('\n')}\n`;
}

/** The host that containerd connects to. */
const serverOf = (host: string): string => (host === 'docker.io' ? 'registry-1.docker.io' : host);

/**
 * The registry logins as CRI settings. Unlike a header in hosts.toml, these also work with registries that issue tokens. A login is
 * empty if the command has not loaded the keys.
 */
function loginsText({ hosts }: Registries, { logins }: Pki): string {
  const hostsWithLogin = [...hosts].filter(([, { credentials }]) => credentials);
  const configs = hostsWithLogin.map(([host, { credentials }]) => {
    const login = logins?.get(asText(credentials) ?? '')?.reveal() ?? '';
    return [serverOf(host), { auth: { auth: Buffer.from(login).toString('base64') } }];
  });
  return stringify({ plugins: { [CRI]: { registry: { configs: Object.fromEntries(configs) } } } });
}

/** The logins in a node's file, with their names. */
export function loginsIn(text: string, { hosts }: Registries): readonly (readonly [name: string, login: string])[] {
  const configs = below(parse(text) as Json, 'plugins', CRI, 'registry', 'configs');
  return [...hosts].flatMap(([host, { credentials }]) => {
    const name = asText(credentials);
    const auth = textAt(configs, serverOf(host), 'auth', 'auth');
    return name && auth ? [[name, Buffer.from(auth, 'base64').toString()] as const] : [];
  });
}

/**
 * What a node checks after containerd has restarted (templates/node/parts/runtime.sh). Mirrors are checked by their own names, because
 * containerd silently tries the next host if one rejects the login.
 */
function checksOf(cluster: Cluster): readonly string[] {
  const { hosts, mirrors } = cluster.registries;
  const mirrorRepositories = [...mirrors.values()].flat().map((url) => url.replace('/v2', ''));
  const repositories = [cluster.imageRepository, ...mirrorRepositories];
  const prefixAt = (host: string) => repositories.find((each) => registryOf(each) === host) ?? host;
  const checks = [...hosts].map(([host, { credentials }]) => `${credentials ? 'login' : 'connect'} ${prefixAt(host)}`);

  const pause = sandboxImage(cluster);
  const settingsAffectPull = cluster.httpProxy || hosts.has(registryOf(pause)) || mirrors.has(registryOf(pause));
  if (settingsAffectPull && !cluster.bundle) checks.push(`pull ${pause}`);
  return checks;
}

/** The line with which a script on a node begins to use the proxy; '' without one. apt reads only these lower-case names. */
export const proxyExport = ({ httpProxy: proxy }: Cluster): string =>
  proxy ? `export http_proxy='${proxy.url}' https_proxy='${proxy.url}' no_proxy='${proxy.noProxy.join()}'\n` : '';
