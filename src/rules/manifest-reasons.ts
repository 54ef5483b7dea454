import { isSecretFlag, lineWithoutSecrets } from '../config/edit/hide-secrets.ts';
import { readManifest, sameManifest } from '../kubernetes/api/manifest.ts';
import { flagsIn, valuesByName, wordsOf } from '../kubernetes/flags/command-line.ts';
import type { NodeFile } from '../node-files/node-files.ts';
import { hasUnknownSecrets } from '../node-files/secret-files.ts';
import { certificatesIn, subjectText } from '../pki/x509/certificate.ts';
import { keyFingerprint, publicKeys } from '../pki/x509/keys.ts';
import { unlessDamaged } from '../pki/x509/pem-blocks.ts';
import { INPUTS_DIGEST } from '../render/manifests/stamp.ts';
import { below, isMap, type Json, type JsonMap, listAt, sameJson, textAt } from '../util/json.ts';
import { count, groupByKey, listed, oneLine } from '../util/text.ts';

/**
 * Explains why a manifest is regenerated, which restarts its pod. Rotations, `render`, plans and reviews take their reasons from
 * here.
 */

/** A desired file of a node that differs from the previous one. */
export interface ChangedFile {
  readonly file: NodeFile;
  /** `unread`: it had another content, which is not known. `unknown`: it may be unchanged, like a key that `nodes/` omits. */
  readonly before: Buffer | 'missing' | 'unread' | 'unknown';
  /** One of its versions must not be shown. */
  readonly isSecret: boolean;
}

interface PodReasons {
  readonly pod: string;
  readonly kind: 'start' | 'restart';
  /** Never empty. */
  readonly why: readonly string[];
}

/** A manifest that makes the kubelet start or replace a pod. */
export interface ManifestChange extends PodReasons {
  readonly node: string;
  /** On the node. */
  readonly path: string;
}

/** The reasons for each manifest among the changed files of a node. */
export function explainManifests(node: string, changed: readonly ChangedFile[]): readonly ManifestChange[] {
  return changed.flatMap((manifest) => {
    const reasons = explainManifest(manifest, changed);
    return reasons ? [{ node, path: manifest.file.path, ...reasons }] : [];
  });
}

/**
 * Why the kubelet starts or replaces the pod of a manifest. Undefined for other files, and if only the formatting changes.
 * @param changed all changed files of the node
 */
export function explainManifest(manifest: ChangedFile, changed: readonly ChangedFile[]): PodReasons | undefined {
  const { file, before: old, isSecret } = manifest;
  if (file.effect.kind !== 'manifest' || old === 'unknown') return undefined;

  const { pod } = file.effect;
  const unexplained = { pod, kind: 'restart', why: ['its manifest changes'] } as const;
  if (old === 'missing') return { pod, kind: 'start', why: ['its manifest is new'] };
  if (old === 'unread') return unexplained;
  if (sameManifest(old, file.content)) return undefined;
  // a secret manifest must not be shown by listing its flags
  if (isSecret || hasUnknownSecrets(old, file.secrets)) return unexplained;

  const before = readManifest(old);
  const after = readManifest(file.content);
  // the kubelet terminates a pod whose manifest it cannot parse (measured)
  if (!before) return { pod, kind: 'start', why: ['its manifest could not be read'] };
  if (!after) return unexplained;

  const inputs = (each: JsonMap) => below(each, 'metadata', 'annotations', INPUTS_DIGEST);
  const why = fieldReasons(before, after);
  if (!sameJson(inputs(before), inputs(after))) why.push(...inputReasons(pod, changed));
  return why.length ? { pod, kind: 'restart', why } : unexplained;
}

/** The reason if the digest of a pod's files has changed, but no changed file is known. */
export const OTHER_INPUTS = 'it reads other files at startup';

/** Changed files that the pod reads only at startup. */
function inputReasons(pod: string, changed: readonly ChangedFile[]): readonly string[] {
  const inputs = changed.filter(({ file: { effect } }) => effect.kind === 'pods' && effect.pods.includes(pod));
  const paths = new Set(inputs.map(({ file }) => file.path));
  // a key is not named if its certificate changes too, so that commands that cannot compare keys give the same reasons
  const named = inputs.filter(
    ({ file: { path } }) => !path.endsWith('.key') || !paths.has(path.replace(/key$/, 'crt')),
  );

  const certain = named.filter(({ before }) => before !== 'unknown');
  // the digest has changed, so one of the files that could not be compared is the cause
  const causes = certain.length ? certain : named;
  if (!certain.length && causes.length > 1)
    return [`one of ${listed([...paths], paths.size)} changes, and ${pod} reads them only at startup`];
  // the files may already have been installed by an interrupted run, or the pod now reads different ones
  if (!causes.length) return [OTHER_INPUTS];

  const pathsByChange = groupByKey(causes.map((each) => [describeChange(each), each.file.path]));
  return [...pathsByChange].map(([change, [path, ...others]]) =>
    others.length
      ? `${path} ${change}, like ${listed(others, others.length)}, and ${pod} reads them only at startup`
      : `${path} ${change}, and ${pod} reads it only at startup`,
  );
}

/** What has changed in a file, as a phrase that follows its path. */
function describeChange({ file: { path, content }, before, isSecret }: ChangedFile): string {
  if (before === 'missing') return 'is new';
  if (isSecret) return path.endsWith('.key') ? 'has another private key' : 'changes';
  if (typeof before === 'string') return 'changes';

  const old = trustedIn(String(before));
  const now = trustedIn(String(content));
  if (old.length && now.length) return describeDifference(old, now, (names) => listed(names, 3));
  // no details: they differ between nodes, and a preview has no certificate yet
  if (path.endsWith('.crt') || certificatesIn(String(content)).length) return 'has another certificate';
  return describeDifference(linesOf(before), linesOf(content), (lines) => count(lines.length, 'line'));
}

const linesOf = (content: Buffer): readonly string[] => String(content).split('\n').filter(Boolean);

function describeDifference(
  before: readonly string[],
  after: readonly string[],
  summarize: (entries: readonly string[]) => string,
): string {
  const gained = [...new Set(after).difference(new Set(before))];
  const lost = [...new Set(before).difference(new Set(after))];

  const parts: string[] = [];
  if (gained.length) parts.push(`gains ${summarize(gained)}`);
  if (lost.length) parts.push(`loses ${summarize(lost)}`);
  return parts.join(' and ') || 'changes';
}

/** The names of the CAs or public keys in a file; empty if it contains anything else. */
function trustedIn(text: string): readonly string[] {
  const certificates = certificatesIn(text);
  if (certificates.length && certificates.every(({ x509 }) => x509.ca))
    return certificates.map(
      (ca) => `"${oneLine(subjectText(ca).replace(/^CN=/, ''), 80)}" ${shortened(ca.fingerprint)}`,
    );

  const keys = unlessDamaged(() => publicKeys(text)) ?? [];
  return keys.map((key) => `the key ${shortened(keyFingerprint(key))}`);
}

/** The first bytes of a SHA-256, with colons as OpenSSL prints them. */
const shortened = (hex: string): string => `${hex.slice(0, 8).replace(/(..)(?!$)/g, '$1:')}…`;

/** One line for each pod and its reasons. Nodes are only named if they differ. */
export function describeManifests(changes: readonly ManifestChange[]): readonly string[] {
  const nodeCount = new Set(changes.map(({ node }) => node)).size;
  const groups = Map.groupBy(changes, ({ pod, kind, why }) => `${pod} ${kind}s: ${why.join('; ')}`);
  return [...groups].map(([text, group]) => {
    const nodes = group.map(({ node }) => node);
    return nodes.length === nodeCount ? text : `on ${listed(nodes, 7)}, ${text}`;
  });
}

function fieldReasons(before: JsonMap, after: JsonMap): string[] {
  const prefixesContainerName = [before, after].some((manifest) => listAt(manifest, 'spec', 'containers').length > 1);
  const old = new Map(fieldsOf(before, prefixesContainerName));
  const now = new Map(fieldsOf(after, prefixesContainerName));
  const changed = [...new Set([...old.keys(), ...now.keys()])].filter(
    (name) => !sameJson(old.get(name), now.get(name)),
  );

  // the values of environment variables may be passwords
  const isVariable = (name: string) => /(^| )env /.test(name);
  const isShown = (name: string) => !isVariable(name) && /(^| )(--.*|image)$/.test(name);
  const shown = changed.filter(isShown).map((name) => {
    if (isSecretFlag(name)) return `${name} changes`;

    const oldValue = old.get(name);
    const newValue = now.get(name);
    if (oldValue === undefined) return lineWithoutSecrets(`${name}=${newValue} is new`);
    if (newValue === undefined) return lineWithoutSecrets(`${name}=${oldValue} is removed`);
    return lineWithoutSecrets(`${name}: ${oldValue || 'no value'} → ${newValue || 'no value'}`);
  });

  const others = changed.filter((name) => !isShown(name) && !isVariable(name));
  return [
    ...shown.sort(),
    ...changed.filter(isVariable).map((name) => `${name} changes`),
    ...(others.length ? [`its manifest changes (${others.sort().join(', ')})`] : []),
  ];
}

/** The fields of a pod and its containers, with each flag and each environment variable. */
function* fieldsOf(manifest: JsonMap, prefixesContainerName: boolean): Generator<readonly [string, Json]> {
  for (const container of listAt(manifest, 'spec', 'containers').filter(isMap)) {
    const { command: _, args: __, env: ___, ...fields } = container;
    const prefix = prefixesContainerName ? `${textAt(container, 'name')}: ` : '';
    for (const [flag, values] of valuesByName(flagsIn(wordsOf(container))))
      yield [`${prefix}--${flag}`, values.join(', ')];
    for (const variable of listAt(container, 'env')) yield [`${prefix}env ${textAt(variable, 'name')}`, variable];
    for (const [name, value] of Object.entries(fields)) yield [`${prefix}${name}`, value];
  }

  const spec = below(manifest, 'spec');
  for (const [name, value] of Object.entries(isMap(spec) ? spec : {})) if (name !== 'containers') yield [name, value];
}
