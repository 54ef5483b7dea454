import { dirname, resolve } from 'node:path/posix';
import type { Segment } from '../../config/tree.ts';
import type { Component } from '../../kubernetes/component.ts';
import { lastFlag } from '../../kubernetes/flags/command-line.ts';
import { fileFlag } from '../../kubernetes/flags/file-flags.ts';
import { readDocument } from '../../kubernetes/rules/documents.ts';
import { AUTHORITY_PATHS } from '../../pki/inventory.ts';
import type { AuthorityName } from '../../pki/pki.ts';
import { type Rotated, subjectsText } from '../../pki/rotation/phases.ts';
import { type Certificate, certificatesAnywhere } from '../../pki/x509/certificate.ts';
import { type Diagnostic, type Located, warningAt } from '../../util/errors.ts';
import { isList, isMap, type Json, type JsonMap, textAt } from '../../util/json.ts';
import type { DraftPod, NodeInput } from '../context.ts';
import { BUNDLES, TOKEN_KEYS } from '../credentials/trust-paths.ts';
import type { DraftKubelet } from '../draft-node.ts';
import { API_SERVER_CERTIFICATE, ETCD_PART, KUBERNETES, PKI, PKI_PARTS } from '../layout.ts';
import { argValue, type FlagUse } from '../manifests/flag-use.ts';
import { filesNamedIn } from '../manifests/named-files.ts';
import { placeOfField } from '../template/fill.ts';
import { type TemplateName, templateOf } from '../template/template.ts';
import { advertiseAddress, hasApi, isWithin, normalPath } from '../view/common.ts';
import { mountsOf, onHost } from './mounts.ts';
import { patchOfField, placedAtField, placeOfFlag } from './place.ts';
import { findHiddenName, readSni, SNI_ADVICE, SNI_FLAG } from './sni.ts';

/**
 * A rotation of a CA or key updates the certificate files that bootstrap renders, such as `ca-bundle.crt`. This file finds
 * settings that make a component use other files, or a rendered file that does not suit the purpose, so that a rotation would
 * break it.
 * It collects the settings that name files, from flags and from the documents that these refer to. It then compares each with
 * its role in `ROLES`. "Own" files are those that the user installs with spec.files.
 */

/** A setting with which a component trusts or presents something other than the files that a rotation updates. */
export interface TrustBypass {
  /** The rotation that it affects; undefined if it affects none. */
  readonly subject: Rotated | undefined;
  readonly warning: Diagnostic;
  /** Set if the file is the user's. `certificates` is empty if its content is unknown. */
  readonly own?: Pick<Role, 'isVital'> & { readonly certificates: readonly Certificate[] };
}

/** What the file of a setting is for. */
interface Role {
  readonly kind: 'trust' | 'identity' | 'kubeconfig' | 'key';
  readonly subject: Rotated;
  /** The rendered file for that purpose. */
  readonly path: string;
  /** The other end of the connection uses the cluster's certificates. If false, both ends may use a separate PKI of the user. */
  readonly isVital: boolean;
}

const bundleOf = (name: AuthorityName): string => `${PKI}/${AUTHORITY_PATHS[name]}-bundle.crt`;
const trusts = (subject: AuthorityName, isVital: boolean, path = bundleOf(subject)): Role => ({
  kind: 'trust',
  subject,
  path,
  isVital,
});
const presents = (subject: AuthorityName, name: string, isVital = false): Role => ({
  kind: 'identity',
  subject,
  path: `${PKI}/${name}.crt`,
  isVital,
});
const SIGNS_TOKENS: Role = { kind: 'key', subject: 'service-account', path: `${PKI}/sa.key`, isVital: true };

/** A pattern for the names of flags, and of fields in the documents that they refer to. */
type Row = readonly [name: RegExp, role: Role];

const SERVER: readonly Row[] = [
  [/^client-ca-file$/, trusts('kubernetes', false)],
  [/^requestheader-client-ca-file$/, trusts('front-proxy', false)],
];

const clientRows = (name: string, bundle = `${PKI}/${name}/ca-bundle.crt`): readonly Row[] => [
  [/^certificate-authority(-data)?$/, trusts('kubernetes', true, bundle)],
  [/^client-certificate(-data)?$/, presents('kubernetes', `${name}/client`, true)],
  [
    /^(auth\w+-)?kubeconfig$/,
    { kind: 'kubeconfig', subject: 'kubernetes', path: `${KUBERNETES}/${name}.conf`, isVital: true },
  ],
];

/** The first matching row applies. */
const ROLES: Readonly<Record<Component, readonly Row[]>> = {
  'kube-apiserver': [
    [/^client-ca-file$/, trusts('kubernetes', true)],
    // a rotation waits until kube-apiserver has published its CAs from this file
    [/^requestheader-client-ca-file$/, trusts('front-proxy', true)],
    [/^(kubelet-certificate-authority|peer-ca-file)$/, trusts('kubernetes', false)],
    [/^etcd-cafile$/, trusts('etcd', true)],
    [/^tls-cert-file$/, presents('kubernetes', 'apiserver', true)],
    [/^kubelet-client-certificate$/, presents('kubernetes', 'apiserver-kubelet-client')],
    [/^proxy-client-cert-file$/, presents('front-proxy', 'front-proxy-client')],
    [/^etcd-certfile$/, presents('etcd', 'apiserver-etcd-client', true)],
    [/^service-account-signing-key-file$/, SIGNS_TOKENS],
  ],
  'kube-controller-manager': [
    ...SERVER,
    ...clientRows('controller-manager'),
    [/^root-ca-file$/, trusts('kubernetes', true)],
    [/^cluster-signing-.*cert-file$/, presents('kubernetes', 'ca')],
    [/^service-account-private-key-file$/, SIGNS_TOKENS],
  ],
  'kube-scheduler': [...SERVER, ...clientRows('scheduler')],
  etcd: [
    [/^trusted-ca-file$/, trusts('etcd', true)],
    [/^peer-trusted-ca-file$/, trusts('etcd', false)],
    [/^(client-)?cert-file$/, presents('etcd', 'etcd/server', true)],
    [/^peer-(client-)?cert-file$/, presents('etcd', 'etcd/peer')],
  ],
  kubelet: [
    ...clientRows('kubelet', bundleOf('kubernetes')),
    [/^(client-ca-file|clientCAFile)$/, trusts('kubernetes', true)],
    [/^(tls-cert-file|tlsCertFile)$/, presents('kubernetes', 'kubelet/server')],
  ],
};

/** Any setting with CAs, also for other servers than the cluster's: `oidc-ca-file`, `caBundle`. */
const NAMES_CAS = /ca-?(file|cert|bundle)$|certificate-authority$/i;

interface NodeParts {
  readonly processes: readonly (DraftPod | DraftKubelet)[];
  /** The rendered kubeconfigs and policies. */
  readonly documents: readonly { readonly path: string; readonly data: JsonMap }[];
  /** The paths of bootstrap's own files. */
  readonly rendered: readonly string[];
}

/** What a process finds at the paths of its container. */
type View = ReturnType<typeof viewOf>;

function viewOf(input: NodeInput, { documents, rendered }: NodeParts, process: DraftPod | DraftKubelet) {
  const mounts = process.component === 'kubelet' ? [] : mountsOf(process);
  const hostPath = (path: string) => {
    const found = normalPath(onHost(mounts, path));
    // with spec.leastPrivilege, these directories have copies of the rendered files
    const isCopy = isWithin(found, PKI_PARTS) || isWithin(found, ETCD_PART);
    return isCopy && rendered.includes(found) ? normalPath(path) : found;
  };
  const ownFile = (path: string) => input.node.files.find((file) => file.path === hostPath(path));
  return { ...input, component: process.component, documents, rendered, hostPath, ownFile };
}

/** A flag or field that refers to a file, or embeds one. */
interface Setting {
  readonly name: string;
  /** For messages: `--client-ca-file`. */
  readonly label: string;
  /** A path in the container, or base64 if the name ends with `-data`. */
  readonly value: string;
  readonly at: () => Located;
  /** The cluster file sets it for the kubelet, whose default is right on every kind of node. */
  readonly overridesKubelet?: boolean;
}

/** Checks the final flags and documents of a node, so it does not matter whether `extraArgs`, a patch or a template sets them. */
export function findTrustBypasses(input: NodeInput, parts: NodeParts): readonly TrustBypass[] {
  if (!hasApi(input.cluster)) return [];

  return parts.processes.flatMap((process) => {
    const view = viewOf(input, parts, process);
    const direct = [...flagSettings(view, process.flags), ...kubeletSettings(view, process)];
    const seen = new Set<string>();
    const settings = direct.flatMap((setting) => [setting, ...documentSettings(view, setting, seen)]);

    const found = settings.flatMap((setting) => judgeSetting(view, setting) ?? []);
    if (process.component !== 'kube-apiserver') return found;
    return [...found, ...checkSni(view, process.flags), ...checkTokenKeys(view, process.flags)];
  });
}

function flagSettings(view: View, flags: readonly FlagUse[]): readonly Setting[] {
  const { component } = view;
  return flags.flatMap((use) => {
    const { name, value } = use;
    const { access, form } = fileFlag(component, name) ?? {};
    if (!value || access !== 'read' || form !== 'path' || use !== lastFlag(flags, name)) return [];

    const overridesKubelet = component === 'kubelet' && use.by === 'user';
    return { name, label: `--${name}`, value, at: () => placeOfFlag(view, component, use), overridesKubelet };
  });
}

const KUBELET_FIELDS = [
  ['client-ca-file', ['authentication', 'x509', 'clientCAFile']],
  ['tls-cert-file', ['tlsCertFile']],
] as const;

function kubeletSettings(view: View, kubelet: DraftPod | DraftKubelet): readonly Setting[] {
  if (kubelet.component !== 'kubelet') return [];

  return KUBELET_FIELDS.flatMap(([flag, path]) => {
    const value = textAt(kubelet.config, ...path);
    if (!value || lastFlag(kubelet.flags, flag)) return [];

    const isSet = textAt(view.node.kubelet.config, ...path) !== '' || Boolean(patchOfField(view.node, kubelet, path));
    const inFile = () => placedAtField(view, kubelet, { severity: 'warning', message: '', path }).at;
    const at = () => (isSet && inFile()) || placeInTemplate(view, 'kubelet/config.yaml', path);
    const name = path.at(-1) ?? '';
    return { name, label: name, value, at, overridesKubelet: isSet };
  });
}

const placeInTemplate = (view: View, name: TemplateName, path: readonly Segment[]): Located =>
  placeOfField(templateOf(view, name), path);

/** The settings in the document that a setting refers to, or in the documents of its directory, and in those that they refer to. */
function documentSettings(view: View, { value: path, at: parentAt }: Setting, seen: Set<string>): readonly Setting[] {
  const onNode = view.hostPath(path);
  if (seen.has(onNode)) return [];
  seen.add(onNode);

  // only files that may refer to other files are parsed
  const own = view.node.files
    .filter((file) => isWithin(file.path, onNode) && /file|certificate|config|caBundle|path/i.test(`${file.content}`))
    .map((file) => ({ ...file, data: readDocument(file.content.toString()) }));
  const rendered = view.documents
    .filter((each) => each.path === onNode)
    .map((each) => {
      const isKubeconfig = each.path.endsWith('.conf');
      const placeOf = (field: readonly Segment[]) =>
        isKubeconfig ? placeInTemplate(view, 'kubeconfig.yaml', field) : parentAt();
      return { ...each, placeOf, at: undefined };
    });

  return [...own, ...rendered].flatMap((document) => {
    const named = filesNamedIn(document.data);
    return textsIn(document.data).flatMap(([field, text]) => {
      const name = String(field.at(-1));
      const value = name.endsWith('-data') ? text : resolve(dirname(path), text);
      const at = () => document.placeOf?.(field) ?? document.at ?? parentAt();
      const setting = { name, label: `${name} in ${document.path}`, value, at };
      return [setting, ...(named.includes(text) ? documentSettings(view, setting, seen) : [])];
    });
  });
}

function textsIn(data: Json | undefined, at: readonly Segment[] = []): readonly [readonly Segment[], string][] {
  if (isList(data)) return data.flatMap((item, i) => textsIn(item, [...at, i]));
  if (isMap(data)) return Object.entries(data).flatMap(([key, item]) => textsIn(item, [...at, key]));
  return typeof data === 'string' && data && at.length ? [[at, data]] : [];
}

function roleOf({ cluster, node, component }: View, name: string): Role | undefined {
  const role = ROLES[component].find(([pattern]) => pattern.test(name))?.[1];
  if (role?.subject === 'etcd' && cluster.etcd.kind !== 'local') return undefined;
  // without spec.kubelet.serverCertificates, nothing verifies the kubelet's serving certificate with the cluster CA
  const isUnverified = role?.path === `${PKI}/kubelet/server.crt` && !node.kubelet.serverCertificates;
  return isUnverified ? undefined : role;
}

function judgeSetting(view: View, setting: Setting): TrustBypass | undefined {
  const { name, value } = setting;
  const role = roleOf(view, name);
  if (!role && !NAMES_CAS.test(name)) return undefined;
  if (role && name.endsWith('-data')) return ownFileBypass(view, setting, role, Buffer.from(value, 'base64'));

  const path = view.hostPath(value);
  const file = view.ownFile(value);
  // ca.crt is kubeadm's name for the trusted CAs. Here, it has only the signing CA, and is missing on workers. The exception is
  // a worker that joins with a token: its ca.crt is the bundle, so the setting is right
  const isKubeadmCa = path === `${PKI}/ca.crt` && !file;
  if (isKubeadmCa && view.node.role === 'worker' && argValue(view.node.kubelet.extraArgs, 'bootstrap-kubeconfig'))
    return undefined;
  if (isKubeadmCa || view.rendered.includes(path)) return renderedFileBypass(view, setting, role, path);

  // two cases are reported elsewhere: for a kubeconfig of the user, its fields are judged instead; and `checkSources` reports a
  // volume that hides a rendered file
  if (!role || (file ? role.kind === 'kubeconfig' : view.rendered.includes(value))) return undefined;
  return ownFileBypass(view, setting, role, file?.content);
}

/**
 * Judges a setting that trusts one of our CA files. That must be the bundle, and not only the signing CA, and for the right CA.
 */
function renderedFileBypass(view: View, setting: Setting, role: Role | undefined, path: string) {
  const [ca] = BUNDLES.find(([, each]) => each === path) ?? [];
  if (!ca || (role && role.kind !== 'trust')) return undefined;

  const isSigner = path !== bundleOf(ca);
  const isOtherCa = role !== undefined && role.subject !== ca;
  if (!isSigner && !isOtherCa) return undefined;

  const problem = isOtherCa
    ? `belongs to the CA ${ca}, but ${view.component} needs ${subjectsText([role.subject])} here`
    : `never contains more than one CA, but ${view.component} must trust two during a rotation of the CA ${ca}`;
  const advice = adviceFor(setting, role?.path ?? bundleOf(ca));
  const warning = warningAt(setting.at(), `${setting.label}: ${path} ${problem}`, advice);
  return { subject: isSigner ? ca : undefined, warning };
}

/** The warning for a setting that uses a file or embedded data of the user instead of the rendered file. */
function ownFileBypass(view: View, setting: Setting, role: Role, content: Buffer | undefined): TrustBypass {
  const { kind, subject, path, isVital } = role;
  const isEmbedded = setting.name.endsWith('-data');
  const file = isEmbedded ? 'its content' : view.hostPath(setting.value);

  let problem = `${view.component} uses ${file} instead of ${path}, so a rotation of ${subjectsText([subject])} does not update it`;
  let advice = isEmbedded ? `write ${setting.name.replace(/-data$/, '')}: ${path} instead` : adviceFor(setting, path);
  if (setting.value === path) advice = `remove the volume that replaces ${path}`;
  else if (kind === 'identity') advice += ', and change the setting of its key too';
  if (kind === 'trust' && subject !== 'service-account')
    advice += `. To trust more CAs, list them and the cluster's own in pki/${AUTHORITY_PATHS[subject]}-bundle.crt of the cluster directory. The cluster then also accepts their client certificates`;
  if (path === API_SERVER_CERTIFICATE) {
    problem += `. ${ONLY_CLUSTER_CA}`;
    advice += `. For a public certificate, use --${SNI_FLAG} with a different name than the API endpoint`;
  }

  const warning = warningAt(setting.at(), `${setting.label}: ${problem}`, advice);
  return { subject, warning, own: { isVital, certificates: certificatesAnywhere(content) } };
}

const ONLY_CLUSTER_CA = 'Kubelets, pods and admin.conf reject a certificate that is not from a CA in ca-bundle.crt';

/** Nodes that join with a token have other paths than listed nodes, so the kubelet's default is better than any value. */
const adviceFor = ({ overridesKubelet }: Setting, path: string): string =>
  overridesKubelet ? `remove it, so that the kubelet uses ${path}` : `write ${path} instead`;

function checkSni(view: View, flags: readonly FlagUse[]): readonly TrustBypass[] {
  const { cluster, node } = view;
  const hosts = [...(cluster.endpoint ? [cluster.endpoint.host] : []), advertiseAddress(node)];

  return flags.flatMap((use) => {
    if (use.name !== SNI_FLAG || !use.value) return [];
    const sni = readSni(use.value, (path) => view.ownFile(path)?.content);
    const hidden = findHiddenName(sni, hosts);
    if (view.hostPath(sni.path) === API_SERVER_CERTIFICATE || (sni.names && !hidden)) return [];

    const names = hidden ?? `each of its names, which may include ${hosts[0]}`;
    const problem = `kube-apiserver serves ${sni.path} instead of its own certificate for ${names}. ${ONLY_CLUSTER_CA}`;
    const warning = warningAt(placeOfFlag(view, view.component, use), `--${SNI_FLAG}: ${problem}`, SNI_ADVICE);
    return { subject: 'kubernetes', warning, own: { isVital: true, certificates: sni.chain } };
  });
}

/** The flag is a list, and only one of its files must have the accepted keys. */
function checkTokenKeys(view: View, flags: readonly FlagUse[]): readonly TrustBypass[] {
  const uses = flags.filter(({ name, value }) => name === 'service-account-key-file' && value);
  const [use] = uses;
  if (!use || uses.some(({ value = '' }) => normalPath(value) === TOKEN_KEYS)) return [];

  const message = `--${use.name}: lacks ${TOKEN_KEYS}, the only file with both keys during a rotation of the service-account key`;
  const advice = `write a list with your files and ${TOKEN_KEYS}`;
  return [{ subject: 'service-account', warning: warningAt(placeOfFlag(view, view.component, use), message, advice) }];
}
