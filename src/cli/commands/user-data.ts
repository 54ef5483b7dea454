import { randomBytes } from 'node:crypto';
import { existsSync, readFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { allNodes, type Cluster, s3Of } from '../../config/cluster.ts';
import { mayKubeletSetLabel } from '../../kubernetes/node-labels.ts';
import { type RenderedDirectory, renderClusterDirectory } from '../../operation/cluster-directory.ts';
import { keepFolderOutOfGit, keepOutOfGit } from '../../operation/gitignore.ts';
import { load } from '../../operation/load-cluster.ts';
import { chosenNodes } from '../../operation/nodes.ts';
import { withDirectApiChange } from '../../operation/open-cluster.ts';
import { USER_DATA } from '../../operation/outdated-user-data.ts';
import { warnIfUnpublished } from '../../operation/served-pods.ts';
import { isEncrypted } from '../../pki/age/keys.ts';
import { type Addition, unsupportedSettings } from '../../publish/user-data/additions.ts';
import { instanceId, metaData, writeIso } from '../../publish/user-data/cloud-config.ts';
import { readInstallScripts } from '../../publish/user-data/first-boot.ts';
import { type Own, readOwn } from '../../publish/user-data/merge.ts';
import { type CloudProvider, type Handed, KEPT_ON_THE_MACHINE, PROVIDERS } from '../../publish/user-data/providers.ts';
import { checkUrl } from '../../publish/user-data/seal.ts';
import { type UserData, type UserDataSettings, userDataOf } from '../../publish/user-data/user-data.ts';
import { checkGroupTemplates, groupEntry, secretPaths, withToken } from '../../publish/user-data/worker-group.ts';
import { PKI } from '../../render/layout.ts';
import { type CreatedToken, extendToken } from '../../rollout/token.ts';
import { type AtomicFile, makeDirectory, removeStaleTemps, writeFilesAtomic } from '../../util/atomic-file.ts';
import { BootstrapError, type Diagnostic, systemErrorReason, warning } from '../../util/errors.ts';
import { shellQuoted } from '../../util/posix-quote.ts';
import { groupByKey, listed } from '../../util/text.ts';
import type { OptionsOf } from '../command-parts.ts';
import type { USER_DATA_OPTIONS } from '../definitions/create.ts';
import type { Data, TextOptions } from '../io.ts';
import { parseTime, reportDiagnostics, table, wrap } from '../output/format.ts';
import { noteRendered } from '../output/render-text.ts';
import { withRun } from '../run.ts';
import { keyProgress, type OpenedCluster, openCluster, withLock, workspace } from '../workspace.ts';

const TO_STDOUT = '-';

/** `user-data`: renders the files like `apply`, and writes user-data for the first boot of each machine. */
export async function userData(given: UserDataOptions): Promise<number> {
  const settings = settingsOf(given, given.merge === undefined ? undefined : readOwnFile(given.merge));
  const { workers: group } = given;
  const options = group === undefined ? given : withGroup(given, group);
  const opened = await openCluster({ ...options, onlyWorkers: options.node?.length ? options.node : undefined });
  const { io, space, loaded, cluster } = opened;
  const chosen = chosenNodes(cluster, options.node);
  if (settings.secrets.kind === 'fetch') checkUrl(settings.secrets.url, [...chosen]);
  const isPiped = options.out === TO_STDOUT;
  if (isPiped && chosen.size > 1) {
    throw new BootstrapError('usage', `--out -: only works with one node, not ${chosen.size}`, {
      hint: `add --node ${[...chosen][0]}`,
    });
  }
  if (!isPiped && !group && settings.secrets.kind !== 'none' && isEncrypted(join(space.dir, 'pki'))) {
    const what = 'the keys of this cluster are encrypted, but user-data would contain them unencrypted';
    throw new BootstrapError('refused', what, {
      hint: `use a pipe${options.iso ? ' instead of --iso' : ''}: \`--node ${[...chosen][0]} --out -\`; or leave the keys out with --secrets none${settings.secrets.kind === 'fetch' ? ', without --url' : ''}`,
    });
  }
  const scripts = readInstallScripts(space.packageDir);
  const out = options.out === undefined || isPiped ? join(space.dir, USER_DATA) : resolve(options.out);
  const work = async () => {
    const rendered = await renderClusterDirectory(space, loaded, {
      onKey: keyProgress(io),
      dryRun: !!group,
      replacesUserData: isPiped || out !== join(space.dir, USER_DATA) ? undefined : chosen,
    });
    io.progress('');
    if (!group) noteRendered(io, rendered);
    const token = group === undefined ? undefined : await tokenFor(group, options, opened, rendered);
    const made: UserData[] = [];
    const { generations } = rendered.trust;
    for (const node of allNodes(cluster).filter(({ name }) => chosen.has(name))) {
      const fileSet = rendered.fileSets.find((each) => each.node === node.name);
      const own = fileSet && token ? withToken(fileSet, token.token) : fileSet;
      if (own) made.push(await userDataOf(cluster, node, own, { ...settings, generations }, scripts));
    }
    rendered.markApplied?.();
    const written = await writeUserData(made, out, options, opened);
    return { rendered, token, made, written };
  };
  const { rendered, token, made, written } = await withLock(space.dir, 'bootstrap user-data', io, work);
  const files = rendered.fileSets.filter(({ node }) => chosen.has(node)).flatMap((fileSet) => fileSet.files);
  const holds: Contents = {
    controlPlane: cluster.controlPlaneNodes.some(({ name }) => chosen.has(name)),
    secrets: files.some(({ sensitive }) => sensitive),
    authority: files.some(({ path }) => path === `${PKI}/ca.key`),
    token,
    sharedSecrets: token ? secretPaths(files) : [],
    added: new Set(made.flatMap(({ added }) => added)),
  };
  const warnings = [
    ...loaded.warnings,
    ...rendered.warnings,
    ...unsupportedSettings(cluster, settings.format, settings.provider),
    ...tooLargeFor(made, settings),
    ...(group
      ? checkGroupTemplates(cluster, loaded.context, group)
      : warnIfUnpublished({ space, loaded, rendered }, chosen)),
    ...unsetLabels(cluster, group),
    ...(isPiped ? [] : olderFiles(written, out, space)),
    ...(settings.own?.warnings ?? []),
  ];
  reportDiagnostics(warnings, io);
  if (isPiped) io.document(made[0]?.document.content ?? Buffer.alloc(0));
  else io.result(userDataData(written, settings, token), () => userDataText(written, settings));
  for (const line of adviceText(written, settings, holds, io)) io.note(line);
  if (holds.controlPlane && s3Of(cluster))
    io.note('Uploads to the bucket start after the first `bootstrap apply` over SSH.');
  const lacking = made.filter(({ leftOut }) => leftOut.includes('packages')).map(({ node }) => node);
  if (lacking.length) io.note(['', ...wrap(withoutPackages(lacking, settings), io, '', 2)].join('\n'));
  return 0;
}

/** Adds a worker for the group to the cluster file, only for this run. */
function withGroup(options: UserDataOptions, group: string): UserDataOptions {
  const { cluster } = load(workspace(options), options);
  return { ...options, node: [group], set: [groupEntry(cluster, group), ...(options.set ?? [])] };
}

/** `apply` sets these labels through the API, but only on nodes of the cluster file. */
function unsetLabels({ workers }: Cluster, group: string | undefined): readonly Diagnostic[] {
  const { labels = {} } = workers.find(({ name }) => name === group) ?? {};
  return Object.entries(labels)
    .filter(([key]) => !mayKubeletSetLabel(key))
    .map(([key, value]) =>
      warning(
        `the machines do not get the label ${key}: kubelets must not set it themselves`,
        `kubectl label node NAME ${key}=${value}`,
      ),
    );
}

/** The bootstrap token for the workers of a group. */
function tokenFor(
  group: string,
  { ttl = '7d' }: UserDataOptions,
  { io, space, loaded }: OpenedCluster,
  rendered: RenderedDirectory,
): Promise<CreatedToken> {
  const options = { ttl: parseTime('--ttl', ttl) / 1000, now: new Date(), random: randomBytes };
  return withRun(io, { command: 'bootstrap user-data' }, (run) =>
    withDirectApiChange(run, { space, loaded, rendered }, (api, record) =>
      record(() => extendToken(api, `workers ${group}`, options)),
    ),
  );
}

/** What the user-data does not do, and the alternative. */
const LEFT_OUT: Readonly<Record<Addition, readonly [what: string, otherwise: string]>> = {
  backup: ['install the timer of spec.etcd.backup', 'snapshots start after the first `bootstrap apply` over SSH'],
  packages: ['install spec.packages', 'the image must have containerd and the kubelet'],
  containerd: ['configure containerd', 'the image must enable its CRI plugin, SystemdCgroup and /opt/cni/bin'],
  metadata: ['block pods from the metadata service', 'pods can read its keys'],
};

/** The last lines of the output, because a stock image would start without a kubelet. */
function withoutPackages(nodes: readonly string[], settings: UserDataSettings): string {
  const ways = [
    ...(canFetch(settings) ? ['use --secrets fetch with --url, which moves the keys out of the user-data'] : []),
    ...(settings.own ? ['shorten the file of --merge'] : []),
    'remove static pods or files from these nodes',
  ];
  return `Before you start ${listed(nodes)}: the image must contain containerd and the kubelet, because the user-data has no room for spec.packages. To make room, ${ways.join('; or ')}.`;
}

/** Whether `--secrets fetch` is possible, and would make the user-data smaller. */
const canFetch = ({ secrets, isGroup }: UserDataSettings): boolean => secrets.kind === 'inline' && !isGroup;

function tooLargeFor(made: readonly UserData[], settings: UserDataSettings): readonly Diagnostic[] {
  const nodes = groupByKey(made.flatMap(({ node, leftOut }) => leftOut.map((each) => [each, node] as const)));
  const fix = canFetch(settings) ? 'use --secrets fetch with --url' : 'make it smaller';
  return [...nodes].map(([addition, names]) => {
    const [what, otherwise] = LEFT_OUT[addition];
    const message = `${listed(names)}: the user-data does not ${what}, because it would be too large for the provider`;
    return warning(message, `${fix}; otherwise ${otherwise}`);
  });
}

/** Cloud-configs of the same nodes from runs with other options, which are easily taken for the new ones. */
function olderFiles(written: readonly Written[], out: string, { show }: OpenedCluster['space']): readonly Diagnostic[] {
  const older = written.flatMap(({ made: { node, document } }) =>
    ['yaml', 'mime']
      .flatMap((type) => [type, `${type}.gz`, `${type}.gz.b64`])
      .filter((extension) => /^(?:yaml|mime)/.test(document.extension) && extension !== document.extension)
      .map((extension) => join(out, `${node}.${extension}`))
      .filter((path) => existsSync(path)),
  );
  return older.length
    ? [warning(`${listed(older.map(show))}: left from an earlier run`, 'delete what you no longer use')]
    : [];
}

/** @throws BootstrapError `usage` if it cannot be read */
function readOwnFile(file: string): Own {
  try {
    return readOwn(file, readFileSync(file));
  } catch (error) {
    if (error instanceof BootstrapError) throw error;
    throw new BootstrapError('usage', `--merge ${file}: ${systemErrorReason(error)}`);
  }
}

type UserDataOptions = OptionsOf<typeof USER_DATA_OPTIONS>;

/** @throws BootstrapError `usage` if options cannot be used together */
function settingsOf(options: UserDataOptions, own: Own | undefined): UserDataSettings {
  const { format, provider, compress, secrets, url, iso, out, workers, ttl } = options;
  const reject = (message: string, hint: string): never => {
    throw new BootstrapError('usage', message, { hint });
  };
  if (secrets === 'fetch' && url === undefined)
    reject(
      '--secrets fetch needs --url',
      'add --url https://…/, the address to which you will upload the encrypted files',
    );
  if (secrets !== 'fetch' && url !== undefined)
    reject(`--url cannot be used with --secrets ${secrets}`, 'add --secrets fetch, or remove --url');
  if (own && format !== 'cloud-config')
    reject(`--merge only works with --format cloud-config, not ${format}`, 'remove one of them');
  if (format === 'tar' && provider !== 'none')
    reject(`--provider ${provider} cannot be used with --format tar`, 'remove one of them');
  if (iso && provider !== 'nocloud') reject('--iso only works with --provider nocloud', 'add --provider nocloud');
  if (iso && out === '-') reject('--out - cannot be used with --iso', 'remove one of them');
  if (iso && format !== 'cloud-config')
    reject(`--iso only works with --format cloud-config, not ${format}`, 'remove one of them');
  if (ttl !== undefined && workers === undefined) reject('--ttl only works with --workers', 'remove it');
  if (workers !== undefined && secrets !== 'inline')
    reject(
      `--workers cannot be used with --secrets ${secrets}`,
      'remove --secrets: all machines need the same token and files, and no `apply` follows',
    );
  if (workers !== undefined && provider === 'nocloud')
    reject('--provider nocloud needs a file for each machine', 'use --provider none, and your own meta-data');
  return {
    isGroup: workers !== undefined,
    allowsMetadata: options.allowMetadata,
    format,
    provider,
    compress,
    secrets: secrets === 'fetch' ? { kind: 'fetch', url: url ?? '' } : { kind: secrets },
    own,
  };
}

/** The user-data of one node, and its files with paths for the user. */
interface Written {
  readonly made: UserData;
  readonly file: string;
  readonly metaData: string | undefined;
  readonly iso: string | undefined;
  readonly upload: string | undefined;
}

/**
 * Writes the files atomically, readable only by the owner because they contain keys. With `--out -`, it only writes the file to
 * upload, which is encrypted with a key in the user-data.
 * @param out created if it does not exist, with a .gitignore
 * @throws BootstrapError with the file that cannot be written
 */
async function writeUserData(
  all: readonly UserData[],
  out: string,
  { provider, format, iso, out: given }: UserDataOptions,
  { cluster, space: { show } }: OpenedCluster,
): Promise<readonly Written[]> {
  const isPiped = given === TO_STDOUT;
  if (isPiped && !all.some(({ upload }) => upload)) return [];
  const isNew = !existsSync(out);
  await makeDirectory(out, 0o700);
  if (isNew) await keepFolderOutOfGit(out);
  removeStaleTemps(out);
  const files: AtomicFile[] = [];
  const add = (path: string, content: Buffer | string, mode = 0o600): string => {
    files.push({ path: join(out, path), content, mode });
    return show(join(out, path));
  };
  const isSeed = !isPiped && provider === 'nocloud' && format === 'cloud-config';
  const written: Written[] = [];
  for (const made of all) {
    const { node, document, upload, hostname = node } = made;
    if (isSeed && !existsSync(join(out, node))) await makeDirectory(join(out, node), 0o700);
    written.push({
      made,
      file: isPiped ? TO_STDOUT : add(isSeed ? `${node}/user-data` : `${node}.${document.extension}`, document.content),
      metaData: isSeed ? add(`${node}/meta-data`, metaData(instanceId(cluster.name, node), hostname)) : undefined,
      iso: iso ? show(join(out, `${node}.iso`)) : undefined,
      upload: upload && add(upload.name, upload.sealed.content),
    });
  }
  // in an existing folder, only exclude these files from git
  const images = iso ? all.map(({ node }) => join(out, `${node}.iso`)) : [];
  await keepOutOfGit(out, ...files.map(({ path }) => path), ...images);
  await writeFilesAtomic(files, { durable: false });
  for (const image of images) await writeIso(image.replace(/\.iso$/, ''), image);
  return written;
}

/** A table of the files with their size and the limit of the provider. */
function userDataText(written: readonly Written[], settings: UserDataSettings): string {
  const { limit } = PROVIDERS[settings.provider];
  const rows = written.map(({ made: { node, document }, file, iso }) => {
    const bytes = document.counted;
    const used = limit === undefined ? [] : [String(limit), `${Math.round((bytes / limit) * 100)} %`];
    return [node, String(bytes), ...used, iso ?? file];
  });
  return table(['NODE', 'BYTES', ...(limit === undefined ? [] : ['LIMIT', 'USED']), 'FILE'], rows);
}

/** The result for `-o json`, without file contents, URLs or keys. */
function userDataData(
  written: readonly Written[],
  { format, provider, secrets }: UserDataSettings,
  token: CreatedToken | undefined,
): Data {
  const { limit } = PROVIDERS[provider];
  return {
    format,
    provider,
    secrets: secrets.kind,
    ...(token && { token: { id: token.id, expires: token.expires } }),
    nodes: written.map(({ made: { node, document, upload }, file, metaData, iso, ...files }) => ({
      node,
      file,
      metaData,
      iso,
      form: document.form,
      bytes: document.counted,
      limit,
      upload: upload && { file: files.upload, sha256: upload.sealed.sha256 },
    })),
  };
}

interface Contents {
  /** User-data of at least one control-plane node. */
  readonly controlPlane: boolean;
  readonly secrets: boolean;
  /** The key of the cluster CA. */
  readonly authority: boolean;
  /** With which any number of workers can join. */
  readonly token: CreatedToken | undefined;
  /** The files with secrets that these workers get in addition to the token. */
  readonly sharedSecrets: readonly string[];
  readonly added: ReadonlySet<Addition>;
}

function adviceText(written: readonly Written[], settings: UserDataSettings, holds: Contents, io: TextOptions) {
  const { columns, clusterFlags = '' } = io;
  const provider = PROVIDERS[settings.provider];
  const lines: string[] = [];
  const say = (text: string) => lines.push(...wrap(text, columns, '', 2));
  const sayIndented = (text: string) => lines.push(...wrap(text, columns, '  '));
  if (holds.token) {
    const { id, expires } = holds.token;
    const until = expires === undefined ? 'until you delete it' : `until ${expires}`;
    say(
      `The user-data contains the bootstrap token ${id}, with which machines can join the cluster ${until}. To extend it, run this command again: the user-data stays the same.`,
    );
    if (holds.sharedSecrets.length) {
      say(
        `It also contains these files with passwords or other secrets, unencrypted: ${listed(holds.sharedSecrets, 9)}.`,
      );
      if (settings.format !== 'tar') sayIndented(provider.readBy);
    }
  } else if (settings.secrets.kind === 'inline' && holds.secrets) {
    const kept = settings.format === 'cloud-config' ? ` ${KEPT_ON_THE_MACHINE}` : '';
    lines.push(`The user-data contains private keys${holds.authority ? ', including the key of the cluster CA' : ''}.`);
    if (settings.format !== 'tar') {
      sayIndented(`${provider.readBy}${kept}`);
      sayIndented(`${provider.narrow ?? ''} --secrets fetch or --secrets none leaves the keys out.`.trim());
    }
  }
  if (holds.added.has('packages')) lines.push('The machines install containerd and the kubelet at first boot.');
  if (holds.added.has('backup')) lines.push('Control-plane nodes take the scheduled snapshots of spec.etcd.backup.');
  if (holds.added.has('metadata'))
    say(
      'Control-plane nodes use iptables to block pods without hostNetwork from the metadata service. If such pods need it, use --allow-metadata.',
    );
  if (settings.secrets.kind === 'none')
    say('The user-data contains no secrets: kubelets start when `bootstrap apply` has installed them.');
  const [first] = written;
  if (!first) return lines;
  lines.push('', 'Next');
  for (const { made, upload } of written) {
    if (!made.upload) continue;
    const { origin, pathname } = new URL(made.upload.url);
    sayIndented(`upload ${upload} to ${origin}${pathname}`);
  }
  if (settings.secrets.kind === 'fetch') sayIndented('delete the uploaded files when all machines are running');
  if (first.file !== TO_STDOUT)
    sayIndented(
      handOver({ file: first.iso ?? first.file, form: first.made.document.form, format: settings.format }, provider),
    );
  sayIndented(lastStep(settings, holds, clusterFlags));
  return lines;
}

function lastStep({ secrets }: UserDataSettings, { controlPlane, token }: Contents, flags: string): string {
  if (secrets.kind === 'none') return `bootstrap apply${flags}, when all machines are running`;
  if (controlPlane)
    return `bootstrap apply --objects${flags}, when all machines are running: creates RBAC objects, CoreDNS and kube-proxy`;
  return token
    ? 'kubectl get nodes, when the machines are running'
    : `bootstrap status${flags}, when all machines are running`;
}

/** A tar file is not passed to the provider, but unpacked in an image or by an installer. */
function handOver(handed: Handed, provider: CloudProvider): string {
  if (handed.format !== 'tar') return provider.handOver(handed);
  return `tar -xpf ${shellQuoted(handed.file)} -C / on the machine, as root, then systemctl enable --now kubelet`;
}
