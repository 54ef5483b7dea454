import { existsSync, statSync } from 'node:fs';
import { dirname, resolve } from 'node:path';
import type { ApiOptions } from '../clients/api-client.ts';
import { readTextFile } from '../config/read/read-file.ts';
import { readKubernetesYaml } from '../config/read/read-yaml.ts';
import { toJson } from '../config/tree.ts';
import type { HostPort } from '../kubernetes/values/addresses.ts';
import { bypassesProxy } from '../kubernetes/values/no-proxy.ts';
import { BootstrapError, describeDiagnostic } from '../util/errors.ts';
import { type Json, listAt, textAt } from '../util/json.ts';
import { SecretPem } from '../util/secret.ts';

/** Reads a kubeconfig for the direct connections of `bootstrap` to the API. */

const HINT = 'use the admin.conf of a control-plane node (/etc/kubernetes/admin.conf)';

const entryOf = (config: Json | undefined, list: string, name: string): Json | undefined =>
  listAt(config, list).find((entry) => textAt(entry, 'name') === name);

function currentUser(config: Json | undefined): Json | undefined {
  const context = entryOf(config, 'contexts', textAt(config, 'current-context'));
  return entryOf(config, 'users', textAt(context, 'context', 'user'));
}

/** With encrypted keys, the user of admin.conf runs `bootstrap pki credential NAME`. This returns the name, and runs nothing. */
const credentialNameOf = (user: Json | undefined): string | undefined =>
  /^pki credential (admin|super-admin) /.exec(listAt(user, 'user', 'exec', 'args').join(' '))?.[1];

/** Whether the key of a kubeconfig is in pki/. */
export function usesStoredKey(file: string, shown: string): boolean {
  // a pipe can be read only once
  if (!existsSync(file) || !statSync(file).isFile()) return false;

  const [document] = readKubernetesYaml({ file: shown, text: readTextFile(file, shown) }).documents;
  return credentialNameOf(currentUser(document && toJson(document))) !== undefined;
}

/**
 * Reads the server and client certificate of the current context of a kubeconfig. Other credentials are not supported.
 * @param shown file name for messages
 * @param hint where to find a suitable kubeconfig
 * @param readStored reads a file of pki/; see `usesStoredKey`
 * @throws BootstrapError `usage` with the missing part
 */
export function readKubeconfig(
  file: string,
  shown: string,
  hint = HINT,
  readStored?: (path: string) => string | undefined,
): Omit<ApiOptions, 'what' | 'reach'> & { readonly server: string; readonly reach: HostPort } {
  const fail = (what: string) => new BootstrapError('usage', `${shown}: ${what}`, { hint });
  const config = parseKubeconfig(file, shown, hint);

  const name = textAt(config, 'current-context');
  const context = entryOf(config, 'contexts', name);
  if (!context) throw fail(name ? `has no context ${JSON.stringify(name)}` : 'has no current-context');

  const cluster = entryOf(config, 'clusters', textAt(context, 'context', 'cluster'));
  const user = currentUser(config);
  const server = textAt(cluster, 'cluster', 'server');
  if (textAt(cluster, 'cluster', 'proxy-url')) {
    const hint = 'remove proxy-url if this machine can connect directly, or run bootstrap on a machine that can';
    throw new BootstrapError('usage', `${shown}: proxy-url is not supported`, { hint });
  }

  const url = URL.canParse(server) ? new URL(server) : undefined;
  if (url?.protocol !== 'https:' || url.pathname !== '/')
    throw fail(`its server ${JSON.stringify(server)} must have the form https://HOST:PORT`);

  const ca = readPem(file, cluster, 'cluster', 'certificate-authority');
  if (!ca) throw fail(`has no certificate-authority for ${server}`);

  const storedName = credentialNameOf(user);
  const cert = storedName ? readStored?.(`${storedName}.crt`) : readPem(file, user, 'user', 'client-certificate');
  const key = storedName ? readStored?.(`${storedName}.key`) : readPem(file, user, 'user', 'client-key');
  if (!cert || !key) throw fail(`has no client certificate for ${server}`);

  // a URL has brackets around an IPv6 address
  const host = url.hostname.replace(/^\[|\]$/g, '');
  return {
    server,
    reach: { host, port: Number(url.port || 443) },
    identity: textAt(cluster, 'cluster', 'tls-server-name') || host,
    ca,
    cert,
    key: new SecretPem(key),
  };
}

/** Reads a certificate or key that is embedded in the kubeconfig `file`, or that it refers to; '' if it has neither. */
function readPem(file: string, entry: Json | undefined, block: string, field: string): string {
  const data = textAt(entry, block, `${field}-data`);
  if (data) return Buffer.from(data, 'base64').toString('utf8');

  const path = textAt(entry, block, field);
  return path ? readTextFile(resolve(dirname(file), path), path) : '';
}

function parseKubeconfig(file: string, shown: string, hint: string): Json | undefined {
  const read = readKubernetesYaml({ file: shown, text: readTextFile(file, shown) });
  const [diagnostic] = read.diagnostics;
  if (diagnostic) throw new BootstrapError('usage', describeDiagnostic(diagnostic), { hint });

  const [document] = read.documents;
  return document && toJson(document);
}

/**
 * The warning for a proxy that kubectl would use for this host, but bootstrap does not.
 * @param host DNS name or IP address
 */
export function unusedProxy(host: string, env: NodeJS.ProcessEnv = process.env): string | undefined {
  const variable = ['HTTPS_PROXY', 'https_proxy'].find((name) => env[name]);
  if (!variable || bypassesProxy(host, env['NO_PROXY'] || env['no_proxy'] || '')) return undefined;
  return `${variable} is not supported: bootstrap connects to ${host} directly`;
}
