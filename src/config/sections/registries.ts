import { X509Certificate } from 'node:crypto';
import { parse, stringify, TomlError } from 'smol-toml';
import { registryOf } from '../../kubernetes/api/manifest.ts';
import type { ImageName } from '../../kubernetes/versions/default-versions.ts';
import { type Diagnostic, errorAt, placedError, warningAt } from '../../util/errors.ts';
import { holdsKey } from '../../util/secret.ts';
import { groupByKey, listed } from '../../util/text.ts';
import { asBoolean, asList, asStrings, asText, at, entriesOf, type Tree } from '../tree.ts';
import { checkImagePins } from './images.ts';

/** Checks and builds the settings with which containerd pulls images: mirrors, CAs and logins of registries. */

/** `spec.registries` and `spec.registryMirrors`. */
export interface Registries {
  /** Registry → the mirrors that containerd tries first, in their order: `host[:port]` and the path of the API, if it is not `/v2`. */
  readonly mirrors: ReadonlyMap<string, readonly string[]>;
  /** How to connect to the registries and mirrors of `spec.registries`, by `host[:port]`. */
  readonly hosts: ReadonlyMap<string, RegistryHost>;
}

interface RegistryHost {
  /** PEM. */
  readonly ca: string | undefined;
  /** The file with `ca`, as the cluster file names it. */
  readonly caName?: string;
  /** The name of a login in `pki/registries`. */
  readonly credentials: Tree | undefined;
  /** HTTP without TLS. */
  readonly isPlain: boolean;
}

/** @param cas the contents of the CA files, by their names in the cluster file */
export function buildRegistries(spec: Tree, cas: ReadonlyMap<string, string>): Registries {
  const targets = targetsOf(spec);
  const hosts = targets.map(({ host }): readonly [string, RegistryHost] => {
    const { first, isPlain } = settingsOf(targets, host);
    const caName = asText(first('caFile')) ?? '';
    return [host, { ca: cas.get(caName), ...(caName && { caName }), credentials: first('credentials'), isPlain }];
  });

  const fromRegistryMirrors = entriesOf(at(spec, ['registryMirrors']));
  const mirrors = groupByKey([
    // for an entry without mirrors, the target is the registry itself
    ...targets.filter(({ name, url }) => url !== name).map(({ name, place }) => [name, place] as const),
    ...fromRegistryMirrors.map(
      ([name, repository]) => [name, (asText(repository) ?? '').replace('/', '/v2/')] as const,
    ),
  ]);
  return { mirrors, hosts: new Map(hosts) };
}

/**
 * The URL of a registry or a mirror, which `place` gives without a protocol.
 * @param place a registry or a mirror
 */
export const urlOf = ({ hosts }: Registries, place: string): string =>
  `${hosts.get(registryOf(place))?.isPlain ? 'http' : 'https'}://${place}`;

/**
 * The hosts to which the settings of each entry of `spec.registries` apply: its mirrors, or otherwise the registry itself. So the
 * login for a mirror is not sent to the registry. `url` is as the user has written it; `place` is `host[:port]` with the API
 * path, if any.
 */
function targetsOf(spec: Tree) {
  return entriesOf(at(spec, ['registries'])).flatMap(([name, entry]) => {
    const mirrors = asStrings(at(entry, ['mirrors']));
    return (mirrors.length ? mirrors : [name]).map((url) => {
      const given = url.replace(/^https?:\/\/|\/$/g, '');
      // a path without `/v2` is a prefix of repository names, which belongs after the `/v2` of the registry API
      const place = /\/v2(?:\/|$)/.test(given) ? given : given.replace('/', '/v2/');
      return { name, entry, url, place, host: registryOf(place) };
    });
  });
}

/** Combines the settings of all entries for a host. `first` returns a field from the first entry that sets it. */
function settingsOf(targets: ReturnType<typeof targetsOf>, host: string) {
  const same = targets.filter((each) => each.host === host);
  return {
    first: (field: string) => same.map(({ entry }) => at(entry, [field])).find(Boolean),
    isPlain: same.some(({ entry, url }) => url.startsWith('http:/') || asBoolean(at(entry, ['plainHTTP']))),
  };
}

export function* checkRegistries(spec: Tree): Generator<Diagnostic> {
  yield* checkHosts(spec);
  yield* checkApiServerProxy(spec);
  yield* checkThirdPartyImages(spec);
  yield* checkImagePins(spec);
}

/** The cluster's images that registry.k8s.io lacks, unless `spec.thirdPartyImages` says where they are. */
export function unconfirmedImages(spec: Tree): readonly ImageName[] {
  if (at(spec, ['thirdPartyImages'])) return [];

  const balancer = asText(at(spec, ['loadBalancer', 'type']));
  const images: ImageName[] = [];
  if (asText(at(spec, ['networking', 'plugin'])) === 'flannel') images.push('flannel', 'flannel-cni-plugin');
  if (asBoolean(at(spec, ['networking', 'networkPolicy']))) images.push('kube-router');
  if (balancer === 'kube-vip') images.push('kube-vip');
  if (balancer === 'local' || balancer === 'haproxy-keepalived') images.push('haproxy');
  if (balancer === 'haproxy-keepalived' && !at(spec, ['loadBalancer', 'keepalivedImage'])) images.push('keepalived');
  if (at(spec, ['monitoring'])) images.push('kube-rbac-proxy');
  return images;
}

/**
 * Warns if the nodes would pull third-party images from a custom `imageRepository`. As with kubeadm, that is often a mirror of
 * only registry.k8s.io, which lacks them. With an offline bundle, the nodes pull nothing, so there is no warning.
 */
function* checkThirdPartyImages(spec: Tree): Generator<Diagnostic> {
  const repository = at(spec, ['imageRepository']);
  const images = unconfirmedImages(spec);
  if (asText(repository) === 'registry.k8s.io' || !images.length || at(spec, ['bundle'])) return;

  yield warningAt(
    repository,
    `nodes also pull ${listed(images)} from this registry, but a mirror of registry.k8s.io has no such images`,
    'set spec.thirdPartyImages to "upstream" to use the original registries, or to "mirrored" if yours has copies',
  );
}

/** containerd has one CA, login and protocol for each host. */
function* checkHosts(spec: Tree): Generator<Diagnostic> {
  const targets = targetsOf(spec);
  for (const { entry, host, url } of targets) {
    const { first, isPlain } = settingsOf(targets, host);
    for (const field of ['caFile', 'credentials']) {
      const own = at(entry, [field]);
      if (own && asText(own) !== asText(first(field)))
        yield errorAt(own, `${host} already has ${first(field)?.path}`, 'use the same value, or set it only once');
    }

    if (!isPlain) continue;
    const tlsSetting = url.startsWith('https:') ? entry : at(entry, ['caFile']);
    const login = at(entry, ['credentials']);
    if (tlsSetting)
      yield errorAt(tlsSetting, `${host} is used both with plain HTTP and with TLS`, 'choose one of them');
    if (login) yield warningAt(login, `the password is sent to ${host} without encryption`);
  }
}

function* checkApiServerProxy(spec: Tree): Generator<Diagnostic> {
  const names = asList(at(spec, ['apiServer', 'extraEnvs'])).flatMap((each) => at(each, ['name']) ?? []);
  const named = (pattern: RegExp) => names.find((name) => pattern.test(asText(name) ?? ''));
  if (named(/^no_proxy$/i)) return;

  const proxy = named(/^https?_proxy$/i);
  if (proxy) yield warningAt(proxy, 'without NO_PROXY, kubelets and webhooks are called through the proxy', 'add it');
}

/** @throws BootstrapError at `place` if the text is not a PEM file with only certificates */
export function readCaFile(text: string, place: Tree): string {
  const fail = (what: string) =>
    placedError(place, `${asText(place)} ${what}`, "use the PEM certificate of the server's CA");

  if (holdsKey(text)) throw fail('contains a private key');
  const blocks = text.match(/-----BEGIN CERTIFICATE-----[^-]*-----END CERTIFICATE-----/g) ?? [];
  if (!blocks.length) throw fail('contains no certificate');

  try {
    return blocks.map((block) => new X509Certificate(block).toString()).join('');
  } catch {
    throw fail('contains a damaged certificate');
  }
}

/**
 * Reads the user's settings for containerd.
 * @returns the settings with one key per line, as templates/containerd/start.sh needs them
 * @throws BootstrapError with the place of an error
 */
export function readContainerdConfig(text: string, place: Tree): string {
  const file = asText(place) ?? '';
  try {
    // `version` is dropped: it follows from the names of the plugins
    const { version: _, ...settings } = parse(text, { integersAsBigInt: true });
    if ('imports' in settings) throw placedError(place, `${file} has imports`, 'copy their settings into this file');

    const shortName = Object.keys(settings['plugins'] ?? {}).find((name) => !/^\w+\.\w+\..*\./.test(name));
    const hint = 'write it in quotes, such as plugins."io.containerd.grpc.v1.cri"';
    if (shortName !== undefined)
      throw placedError(place, `${file}: plugins.${shortName} is not the full name of a plugin`, hint);

    return `${stringify(settings, { numbersAsFloat: true }).trim()}\n`;
  } catch (error) {
    if (!(error instanceof TomlError)) throw error;

    const origin = { kind: 'file', place: { file, line: error.line, column: error.column } } as const;
    // the other lines quote the file, which may contain a password
    throw placedError({ path: place.path, origin }, error.message.replace(/\n.*/s, ''));
  }
}
