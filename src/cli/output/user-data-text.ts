import { type CloudProvider, type Handed, KEPT_ON_THE_MACHINE, PROVIDERS } from '../../publish/user-data/providers.ts';
import type { UserDataSettings } from '../../publish/user-data/user-data.ts';
import type { CreatedToken } from '../../rollout/token.ts';
import { shellQuoted } from '../../util/posix-quote.ts';
import { listed } from '../../util/text.ts';
import type { Contents, UserDataResult } from '../../workflows/user-data/generate.ts';
import { canFetch } from '../../workflows/user-data/warnings.ts';
import { TO_STDOUT, type Written } from '../../workflows/user-data/write-files.ts';
import type { Data, TextOptions } from '../io.ts';
import { table, wrap } from './format.ts';

/** A table of the files with their size and the limit of the provider. */
export function userDataText(written: readonly Written[], settings: UserDataSettings): string {
  const { limit } = PROVIDERS[settings.provider];
  const rows = written.map(({ made: { node, document }, file, iso }) => {
    const bytes = document.counted;
    const used = limit === undefined ? [] : [String(limit), `${Math.round((bytes / limit) * 100)} %`];
    return [node, String(bytes), ...used, iso ?? file];
  });
  return table(['NODE', 'BYTES', ...(limit === undefined ? [] : ['LIMIT', 'USED']), 'FILE'], rows);
}

/** The result for `-o json`, without file contents, URLs or keys. */
export function userDataData(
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

/** What the user-data contains, and the next steps. */
export function adviceText(
  { made, written, contents: holds }: UserDataResult,
  settings: UserDataSettings,
  io: TextOptions,
) {
  const added = new Set(made.flatMap((each) => each.added));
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
  if (added.has('packages')) lines.push('The machines install containerd and the kubelet at first boot.');
  if (added.has('backup')) lines.push('Control-plane nodes take the scheduled snapshots of spec.etcd.backup.');
  if (added.has('metadata'))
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

/** The last lines of the output, because a stock image would start without a kubelet. */
export function withoutPackages(nodes: readonly string[], settings: UserDataSettings): string {
  const ways = [
    ...(canFetch(settings) ? ['use --secrets fetch with --url, which moves the keys out of the user-data'] : []),
    ...(settings.own ? ['shorten the file of --merge'] : []),
    'remove static pods or files from these nodes',
  ];
  return `Before you start ${listed(nodes)}: the image must contain containerd and the kubelet, because the user-data has no room for spec.packages. To make room, ${ways.join('; or ')}.`;
}
