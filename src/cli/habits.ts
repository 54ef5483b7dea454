const VERSION = String.raw`(v?1\.\d+\S*)`;

/**
 * Command lines that users know from kubeadm and other tools, and what to use instead. The first match applies.
 * `start` is a regular expression for the words after `bootstrap`; `$1` in the hint is replaced by its first group.
 */
const HABITS: readonly (readonly [start: string, hint: string])[] = [
  [
    'backup',
    '`tar -czf ../backup.tgz --exclude=./nodes --exclude=./logs .` in the cluster directory saves everything that cannot be regenerated, including keys; for the etcd data, run `bootstrap etcd snapshot`',
  ],
  ['restore', '`bootstrap etcd restore FILE` restores an etcd snapshot'],
  ['join', '`bootstrap nodes add NAME=ADDRESS` adds a node; `bootstrap token create` prints a `kubeadm join` command'],
  ['validate', '`bootstrap config validate` checks the cluster file'],
  ['destroy|delete|uninstall', '`bootstrap reset --all` removes the whole cluster'],
  ['remove', 'a node: `bootstrap nodes remove NAME`; a static pod: `bootstrap pods remove NAME`'],
  [
    'reset(?: phase| --cri-socket| --cleanup-tmp-dir|$)',
    '`bootstrap nodes remove NAME --reset` removes and resets a node, `bootstrap reset --all` the whole cluster',
  ],
  [
    'init phase',
    '`bootstrap render` generates all certificates, kubeconfigs and manifests, without changing a machine',
  ],
  ['init --upload-certs', 'leave it out: `bootstrap apply` copies the certificates to all control-plane nodes'],
  [
    'init --apiserver-advertise-address',
    'use `bootstrap init --node NAME=ADDRESS`, with one --node for each control-plane node',
  ],
  ['init --ignore-preflight-errors', 'leave it out: `bootstrap apply --force` ignores failed checks of machines'],
  [
    String.raw`init ([\w.][\w.-]*\.ya?ml)`,
    'for a cluster file: `bootstrap init --file $1`; for a kubeadm configuration: `bootstrap init --from-kubeadm $1`',
  ],
  [
    'init ([a-z0-9][a-z0-9-]*)',
    '`bootstrap init --name $1` names the cluster; `bootstrap init --dir $1` creates it in that directory',
  ],
  [String.raw`plan ([\w./-]+\.ya?ml)`, 'select a cluster file with `bootstrap plan --file $1`'],
  [`upgrade (?:plan|diff) ${VERSION}`, '`bootstrap upgrade --to $1 --dry-run` shows the plan'],
  [
    'upgrade (?:plan|diff)',
    '`bootstrap upgrade` lists the versions; `bootstrap upgrade --to VERSION --dry-run` shows the plan',
  ],
  [`upgrade (?:apply )?${VERSION}`, '`bootstrap upgrade --to $1` upgrades all nodes'],
  ['upgrade (?:apply|node)', '`bootstrap upgrade --to VERSION` upgrades all nodes'],
  ['nodes add (?:.* )?--worker', 'use `bootstrap nodes add NAME=ADDRESS --role worker`'],
  ['nodes add (?:.* )?--control-plane', 'leave it out: `bootstrap nodes add NAME=ADDRESS` adds a control-plane node'],
  [
    'config images pull',
    '`bootstrap apply` pulls the images before it changes a node; `bootstrap images list` lists them',
  ],
  ['config images', '`bootstrap images list` lists the images'],
  ['config (?:print|view)', '`bootstrap config show` prints the cluster file with all defaults'],
  ['config migrate', '`bootstrap init --from-kubeadm FILE` converts a kubeadm configuration'],
  [
    'etcd (?:backup|save|snapshot save)',
    '`bootstrap etcd snapshot` saves a snapshot, with --out to a file of your choice; spec.etcd.backup schedules snapshots',
  ],
  [
    'etcd (?:verify|check|snapshot (?:status|verify))',
    '`bootstrap etcd snapshot` verifies each snapshot that it saves; `bootstrap etcd open FILE` tests an older one; `bootstrap status` checks the running members',
  ],
  ['etcd snapshot restore', '`bootstrap etcd restore FILE` restores an etcd snapshot'],
  ['etcd (?:status|health|member)', '`bootstrap etcd members` shows the state of each member'],
  [
    'user-data --output',
    '--out DIR selects the directory; for one file: `bootstrap user-data --node NAME --out - > FILE`',
  ],
  ['(?:etcd snapshot|kubeconfig|plan) --output', '-o selects the format of the output; --out FILE writes a file'],
  [
    'user-data --provider',
    'for Proxmox, libvirt and other hypervisors, use `bootstrap user-data --provider nocloud --iso`, and attach the image as a CD; for other clouds, use --provider none',
  ],
  ['certs generate-csr', '`bootstrap certs csr` writes signing requests'],
  [
    'certs certificate-key',
    'no key is needed: `bootstrap nodes add NAME=ADDRESS` copies the certificates to a new node',
  ],
  ['token generate', '`bootstrap token create` generates a token and adds it to the cluster'],
  ['kubeconfig user --client-name', '`bootstrap kubeconfig NAME` creates a kubeconfig for a user'],
];

/** @param line a command line that is not valid: `bootstrap upgrade plan` */
export function habitHint(line: string): string | undefined {
  for (const [start, hint] of HABITS) {
    const [found, word = ''] = new RegExp(`^bootstrap (?:${start})(?=[ =]|$)`).exec(line) ?? [];
    if (found) return hint.replaceAll('$1', () => word);
  }
  return undefined;
}

const OPTION_WITH_VALUE = /^(?:-[dfpo]|--(?:dir|file|profile|set|output|log-level))$/;
const OPTION_IN_ONE_WORD =
  /^(?:-[qv]|--(?:quiet|verbose|no-color|trust-cluster-file|(?:dir|file|profile|set|output)=.*))$/s;

/** Moves leading options behind the command, so that `--dir prod plan` works like `plan --dir prod`, as in kubectl. */
export function commandFirst(argv: readonly string[]): readonly string[] {
  let commandStart = 0;
  for (;;) {
    const word = argv[commandStart] ?? '';
    if (OPTION_WITH_VALUE.test(word)) commandStart += 2;
    else if (OPTION_IN_ONE_WORD.test(word)) commandStart += 1;
    else break;
  }

  const rest = argv.slice(commandStart);
  const hasCommand = /^[a-z]/.test(rest[0] ?? '');
  if (!hasCommand) return argv;

  // Insert them before the command's own options. At the end, they could be taken for a missing value, or for arguments after `--`.
  const firstOption = rest.findIndex((word) => word.startsWith('-'));
  const commandWords = firstOption < 0 ? rest : rest.slice(0, firstOption);
  return [...commandWords, ...argv.slice(0, commandStart), ...rest.slice(commandWords.length)];
}
