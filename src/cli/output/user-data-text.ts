import { KEPT_ON_THE_MACHINE, PROVIDERS } from '../../output/user-data/providers.ts';
import { bucketOf, type UserData, type UserDataSettings } from '../../output/user-data/user-data.ts';
import type { Contents, UserDataResult } from '../../output/user-data/workflow/generate.ts';
import { TO_STDOUT, type Written } from '../../output/user-data/workflow/write-files.ts';
import { suggest, suggestLine } from '../../util/advice.ts';
import { describeDiagnostic } from '../../util/errors.ts';
import { shellQuoted } from '../../util/posix-quote.ts';
import { listed } from '../../util/text.ts';
import type { Data, TextOptions } from '../io.ts';
import { rejectionsData, table, wrap } from './format.ts';
import { undeliveredData } from './undelivered-text.ts';

/** Formats the result of `user-data`, as text and for `-o json`. */

/** A table of the files with their size and the limit of the provider. */
export function userDataText(written: readonly Written[], settings: UserDataSettings): string {
  const { limit } = PROVIDERS[settings.provider];
  const rows = written.map(({ made: { node, document }, file, iso }) => {
    const bytes = document.counted;
    const used = limit === undefined ? [] : [String(limit), `${Math.floor((bytes / limit) * 100)} %`];
    return [node, String(bytes), ...used, iso ?? file];
  });
  return table(['NODE', 'BYTES', ...(limit === undefined ? [] : ['LIMIT', 'USED']), 'FILE'], rows);
}

/** The result for `-o json`, without URLs. It contains the user-data, and so keys, only with `--out -`. */
export function userDataData(
  { written, contents: { token }, renewed, undelivered, warnings, needsApply, review, uploaded }: UserDataResult,
  { format, provider, secrets }: UserDataSettings,
): Data {
  const { limit } = PROVIDERS[provider];
  return {
    format,
    provider,
    secrets: secrets.kind,
    ...(secrets.kind === 'fetch' &&
      secrets.bucket && { bucket: secrets.bucket.bucket, urlsExpire: uploaded?.expires.toISOString() }),
    ...(token && { token: { id: token.id, expires: token.expires, isNew: token.isNew } }),
    renewed,
    undelivered: undeliveredData(undelivered),
    warnings: [...warnings, ...needsApply].map(describeDiagnostic),
    ...rejectionsData(needsApply.map(({ rejection }) => rejection)),
    ...review,
    nodes: written.map(
      ({ made: { node, document, upload, layout, upkeep, isOnlyForReading }, file, metaData, iso, ...files }) => ({
        node,
        file,
        metaData,
        iso,
        form: document.form,
        bytes: document.counted,
        limit,
        layout: format === 'cloud-config' ? layout : undefined,
        onlyForReading: isOnlyForReading,
        tooLarge: document.counted > (limit ?? Number.POSITIVE_INFINITY) || undefined,
        leftOut: [],
        upkeep,
        upload: upload && { file: files.upload, sha256: upload.sealed.sha256 },
        ...(file === TO_STDOUT && { base64: document.content.toString('base64') }),
      }),
    ),
  };
}

/** The warning of a dry run whose user-data would not work. */
export const NEEDS_RUN =
  'do not start a machine with this user-data: only a run without --dry-run saves the keys and records, provides the token, or uploads the files';

/** The warning about keys, and the next steps. With `--verbose`, also what the machines do. */
export function adviceText(result: UserDataResult, settings: UserDataSettings, io: TextOptions): readonly string[] {
  if (result.made.some(({ isOnlyForReading }) => isOnlyForReading)) return wrap(ONLY_FOR_READING, io.columns, '', 2);

  const paragraphs = [
    ...aboutSecrets(result.contents, settings, io),
    ...aboutUploads(result),
    ...aboutRoom(result, settings),
    ...aboutImages(settings),
  ];
  if (io.verbose) paragraphs.push(...aboutContents(result.made, settings));
  const lines = paragraphs.flatMap((text) => wrap(text, io.columns, '', 2));
  if (result.written.every(({ file, upload }) => file === TO_STDOUT && !upload)) return lines;

  lines.push('', 'Next');
  for (const [text, command] of nextSteps(result, settings, io.clusterFlags ?? '')) {
    lines.push(...wrap(text, io.columns, '  '));
    // not wrapped, so that it can be copied
    if (command) lines.push(`    ${command}`);
  }
  return lines;
}

const ONLY_FOR_READING =
  'This text shows what the machines install, including their private keys. It is only for reading: start the machines with the output of a run without --readable.';

function* aboutUploads({ uploaded }: UserDataResult): Generator<string> {
  if (!uploaded) return;
  const earlier = uploaded.mayExpireEarlier ? ', or earlier with the session of your access key' : '';
  const time = uploaded.expires.toISOString().replace(/\.\d+/, '');
  yield `The encrypted files are uploaded. Their URLs expire at ${time}${earlier}: start the machines before that, or run this command again.`;
}

/** What the second set of CAs adds to the user-data of a control-plane node, compressed. */
const ROTATION_BYTES = 600;

/** Warns if the smallest form of a control-plane node's user-data is so close to the limit that a CA rotation would exceed it. */
function* aboutRoom(
  { made, contents }: UserDataResult,
  { provider, distribution }: UserDataSettings,
): Generator<string> {
  const { limit = 0 } = PROVIDERS[provider];
  const isTight = made.some(({ isSmallest, document }) => isSmallest && document.counted + ROTATION_BYTES > limit);
  if (!contents.controlPlane || !isTight) return;
  yield `During a rotation of the CAs, it would not fit. To create a machine then, set spec.userData.s3${distribution ? '' : ' or distribution'}.`;
}

function* aboutSecrets(contents: Contents, settings: UserDataSettings, io: TextOptions): Generator<string> {
  const { provider, format, secrets } = settings;
  const { token, sharedSecrets } = contents;

  if (token) {
    const until = token.expires ?? 'you delete it';
    yield `The user-data contains the bootstrap token ${token.id}, with which machines can join the cluster until ${until}. To extend it, run this command again before then.`;
    if (!sharedSecrets.length) return;
    yield `It also contains these files with passwords or other secrets, unencrypted: ${listed(sharedSecrets, 9)}.`;
    if (io.verbose && format !== 'tar') yield PROVIDERS[provider].readBy;
  } else if (secrets.kind === 'none') {
    yield `The user-data contains no secrets: kubelets start when ${suggest('bootstrap apply')} has installed them.`;
  } else if (secrets.kind === 'inline' && contents.secrets) {
    yield aboutInlineKeys(contents, settings, io).join(' ');
  } else if (contents.secrets) {
    const deleter = bucketOf(settings) ? `${suggest('bootstrap apply --objects')} deletes` : 'you delete';
    yield `Anyone who can read the user-data can download and decrypt the private keys, until ${deleter} the uploads.`;
  }
}

function aboutInlineKeys(
  { keys }: Contents,
  { provider, format }: UserDataSettings,
  { verbose }: TextOptions,
): readonly string[] {
  const sentences = [`The user-data contains private keys${keys.length ? `, including ${listed(keys, 9)}` : ''}.`];
  if (format === 'tar') return sentences;

  sentences.push('--secrets fetch or none leaves them out.');
  if (!verbose) return [...sentences, '--verbose shows who can read them.'];

  const { readBy, narrow } = PROVIDERS[provider];
  sentences.push(readBy);
  if (narrow) sentences.push(narrow);
  if (format === 'cloud-config') sentences.push(KEPT_ON_THE_MACHINE);
  return sentences;
}

/** Mentions the provider's machine images that do not work. With --distribution, a specific warning is given instead, if needed. */
function* aboutImages({ provider, format, distribution }: UserDataSettings): Generator<string> {
  const { unfitImages } = PROVIDERS[provider];
  if (unfitImages && format === 'cloud-config' && !distribution) yield `${unfitImages.message}: ${unfitImages.hint}.`;
}

function* aboutContents(made: readonly UserData[], { format, layout }: UserDataSettings): Generator<string> {
  if (made.some(({ packages }) => packages)) yield 'The machines install containerd and the kubelet at first boot.';
  if (format === 'ignition')
    yield `Nodes with an etcd member do not reboot for updates, unless their files say so. Use ${suggest('bootstrap nodes reboot')}.`;
  if (made.some(({ blocksMetadata }) => blocksMetadata))
    yield 'The machines use iptables to block pods without hostNetwork from the metadata service. If such pods need it, use --allow-metadata.';
  if (format !== 'cloud-config' || layout || made.every((each) => each.layout === 'readable')) return;
  yield 'The files are packed. To review them, add `--readable --out review`.';
}

type Step = readonly [text: string, command?: string];

function* nextSteps(result: UserDataResult, settings: UserDataSettings, flags: string): Generator<Step> {
  const { written, uploaded } = result;
  for (const { made, upload } of uploaded ? [] : written) {
    if (!made.upload) continue;
    const { origin, pathname } = new URL(made.upload.url);
    yield [`upload ${upload} to ${origin}${pathname}`];
  }
  const [first] = written;
  if (first && first.file !== TO_STDOUT) yield handOver(first, settings);

  yield stepAfterBoot(result, settings, flags);
  if (settings.secrets.kind === 'fetch' && !uploaded) yield ['delete the uploaded files'];
}

function stepAfterBoot(
  { written, contents, uploaded }: UserDataResult,
  settings: UserDataSettings,
  flags: string,
): Step {
  const when = 'when all machines are running';
  if (settings.secrets.kind === 'none')
    return [`${when}, install the secrets:`, suggestLine(`bootstrap apply${flags}`)];
  if (contents.replacement)
    return ['wait for the new machine, and finish the replacement:', suggestLine(`bootstrap apply --objects${flags}`)];
  // `upkeep` is `api` if the user-data had no room for the node's timers, which `apply --objects` then installs
  if (written.some(({ made }) => made.upkeep === 'api'))
    return [`${when}, install their timers and the API objects:`, suggestLine(`bootstrap apply --objects${flags}`)];
  if (contents.controlPlane)
    return [`${when}, create RBAC objects, CoreDNS and kube-proxy:`, suggestLine(`bootstrap apply --objects${flags}`)];
  if (uploaded) return [`${when}, delete their uploads:`, suggestLine(`bootstrap apply --objects${flags}`)];
  return [
    `${when}, check that they have joined:`,
    contents.token ? 'kubectl get nodes' : suggestLine(`bootstrap status${flags}`),
  ];
}

/** The step that passes the user-data to a machine. A tar file is unpacked on the machine instead of being given to the provider. */
function handOver({ made, iso, file }: Written, { format, provider, isGroup }: UserDataSettings): Step {
  if (format === 'tar')
    return ['on the machine, as root:', `tar -xpf ${shellQuoted(file)} -C / && systemctl enable --now kubelet`];

  const how = PROVIDERS[provider].handOver({
    file: iso ?? file,
    form: made.document.form,
    format,
    blocksMetadata: made.blocksMetadata,
  });
  if (how.kind === 'description') return [how.text];

  const { command, options } = how;
  const what = isGroup
    ? 'create the machines'
    : `create each machine with its address from the cluster file and its own user-data`;
  return [`${what}; for ${made.node}, add this to your ${suggest(command)} command:`, options];
}
