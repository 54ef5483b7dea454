import {
  CONTAINERD_DROP_IN,
  EXTENSION_TIMER,
  KUBELET_DROP_IN,
  MODULES_FILE,
  SYSCTLS_FILE,
} from '../../render/layout.ts';
import { posixQuoted } from '../../util/posix-quote.ts';
import { isTextFile, type Payload, type PlainFiles } from './formats/payload.ts';
import type { InstallScripts } from './scripts.ts';
import type { Secrets, UserDataMachine } from './seal.ts';

/** The files and systemd units with which a machine installs itself as a node at its first boot. */

/** The directory for the files of the first boot. Only root can read it, and the machine deletes it at the end. */
export const FIRST_BOOT_DIR = '/etc/bootstrap';

export interface FirstBootFile {
  readonly path: string;
  readonly content: Buffer;
  readonly mode: number;
  /** Readable text; anything else must be encoded. */
  readonly isText: boolean;
}

export const INSTALL = `${FIRST_BOOT_DIR}/install.sh`;

/**
 * The files in {@link FIRST_BOOT_DIR} when a machine boots for the first time (templates/user-data/install.sh).
 * @param payload all files of the node; with `--secrets none`, only those without secrets
 */
export function firstBootFiles(
  machine: UserDataMachine,
  secrets: Secrets,
  payload: Payload | PlainFiles,
  scripts: InstallScripts,
): readonly FirstBootFile[] {
  const text = (name: string, content: string, mode = 0o600): FirstBootFile => ({
    path: `${FIRST_BOOT_DIR}/${name}`,
    content: Buffer.from(content),
    mode,
    isText: true,
  });

  const common = [text('install.sh', scripts.install, 0o700), text('settings', settings(machine, secrets, payload))];
  if (machine.offline) common.push(text('bundle.sh', scripts.bundle));
  if (machine.ufw) common.push(text('ufw.sh', machine.ufw));
  if (machine.admission) common.push(text('admission.sh', machine.admission + scripts.admission));
  for (const [name, content] of Object.entries(machine.packages?.files ?? {})) common.push(text(name, content));
  for (const { path, content } of machine.additional ?? []) common.push(text(`root${path}`, content.toString()));

  // the readable layout writes each file of the node separately. The packed layout has them all in one payload
  if ('files' in payload) {
    const files = payload.files.map((file) => ({
      path: `${FIRST_BOOT_DIR}/files${file.path}`,
      content: file.content,
      mode: 0o600,
      isText: isTextFile(file),
    }));
    return [...common, text('list', payload.list.toString()), ...files];
  }

  if (payload.text) common.push(text('text', payload.text.toString()));
  if (secrets.kind !== 'fetch')
    return [...common, { path: `${FIRST_BOOT_DIR}/payload`, content: payload.content, mode: 0o600, isText: false }];

  let curlConfig = `url = "${secrets.url.replace(/["\\]/g, '\\$&')}"\n`;
  if (secrets.ca) {
    common.push(text('fetch-ca.crt', secrets.ca));
    curlConfig += `cacert = "${FIRST_BOOT_DIR}/fetch-ca.crt"\n`;
  }
  return [
    ...common,
    text('fetch.sh', scripts.fetch),
    text('fetch', curlConfig),
    text('key', `${secrets.sealed.key.reveal()}\n`),
  ];
}

/**
 * Files and the units that read them. These units start before the first-boot script has written the files, so the script restarts them.
 */
const UNITS_TO_RESTART = [
  [MODULES_FILE, 'systemd-modules-load.service'],
  [SYSCTLS_FILE, 'systemd-sysctl.service'],
  [CONTAINERD_DROP_IN, 'containerd.service'],
] as const;

/** The shell variables that install.sh reads from the file `settings`. */
function settings(machine: UserDataMachine, secrets: Secrets, payload: Payload | PlainFiles): string {
  const readers = UNITS_TO_RESTART.filter(([file]) => machine.fileSet.files.some(({ path }) => path === file));
  const values = {
    ...(secrets.kind !== 'inline' && { secrets: secrets.kind }),
    digest: machine.digest,
    etcd: machine.etcdDataDir ?? '',
    prepare: machine.prepare,
    sha256: payload.sha256,
    ...(machine.expires && { expires: String(machine.expires) }),
    ...(readers.length > 0 && { restart: readers.map(([, unit]) => unit).join(' ') }),
    ...machine.offline,
    ...machine.packages?.settings,
    ...(secrets.kind === 'fetch' && { encrypted: secrets.sealed.sha256 }),
  };

  return Object.entries(values)
    .map(([name, value]) => `${name}=${value && posixQuoted(value)}\n`)
    .join('');
}

export const FIRST_BOOT_SERVICE = 'bootstrap-user-data.service';

/**
 * Runs the first-boot script on machines without cloud-init: at every boot, and again after a failure, until the script deletes
 * itself, because the payload may not be uploaded yet (systemd supports `Restart=` for oneshot services since 244). It is started
 * through `sh`, because SELinux policies may prevent services from executing files in /etc. It must not be ordered before
 * kubelet.service, because the script waits for that to start. The script itself writes to the console. Proxy settings are read
 * from /etc/environment.
 */
export const FIRST_BOOT_UNIT = `[Unit]
Description=Make this machine a Kubernetes control-plane node
ConditionPathExists=${INSTALL}
Wants=network-online.target
After=network-online.target

[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=/bin/sh ${INSTALL}
Restart=on-failure
RestartSec=1min
EnvironmentFile=-/etc/environment

[Install]
WantedBy=multi-user.target
`;

/**
 * Prepares a machine that gets its files from Ignition. Runs at the first boot before containerd reads its configuration; the
 * script deletes itself.
 */
export const PREPARE_SERVICE = 'bootstrap-machine.service';
export const PREPARE_SCRIPT = `${FIRST_BOOT_DIR}/machine.sh`;
export const PREPARE_UNIT = `[Unit]
Description=Prepare this machine for Kubernetes
ConditionPathExists=${PREPARE_SCRIPT}
Before=containerd.service kubelet.service

[Service]
Type=oneshot
ExecStart=/bin/sh ${PREPARE_SCRIPT}

[Install]
WantedBy=multi-user.target
`;

/** Optional parts of the first-boot scripts. A line that ends with `# if FEATURE` is included only for machines with that feature. */
type Feature =
  | 'no-secrets'
  | 'expires'
  | 'fetch'
  | 'bundle'
  | 'unit'
  | 'root-dir'
  | 'restart'
  | 'etcd-user'
  | 'extension'
  | 'containerd'
  | 'registry'
  | 'cgroupfs'
  | 'no-bridge'
  | 'swap'
  | 'permissive'
  | 'port'
  | 'no-port'
  | 'protocol'
  | 'only'
  | 'own'
  | 'near'
  | 'ipv6';

/** The features that a machine uses. */
export function featuresOf(
  { fileSet, prepare, offline, expires }: UserDataMachine,
  secrets: Secrets['kind'],
): Readonly<Record<Feature, boolean>> {
  const has = (path: string) => fileSet.files.some((file) => file.path.includes(path));
  // `prepare` lists the steps that prepare the machine, as words of the form NAME or NAME=VALUE
  // (render/machine/machine-options.ts)
  const prepares = (name: string) => prepare.split(' ').some((word) => word.replace(/=.*/, '') === name);
  const containerd = !prepares('other-runtime');

  return {
    'no-secrets': secrets === 'none',
    expires: expires !== undefined,
    fetch: secrets === 'fetch',
    bundle: offline !== undefined,
    unit: fileSet.files.some(({ path }) => path.endsWith('/system/kubelet.service')),
    'root-dir': fileSet.files.some(({ path, content }) => path === KUBELET_DROP_IN && content.includes('--root-dir')),
    restart: UNITS_TO_RESTART.some(([file]) => has(file)),
    'etcd-user': has('/etc/sysusers.d/'),
    extension: has(EXTENSION_TIMER),
    containerd,
    registry: containerd && (prepares('mirrors') || prepares('pause')),
    cgroupfs: prepares('cgroupfs'),
    'no-bridge': prepares('no-bridge'),
    swap: prepares('swap'),
    permissive: prepares('permissive'),
    port: prepares('port'),
    'no-port': !prepares('port'),
    protocol: prepares('protocol'),
    only: prepares('only'),
    own: prepares('own'),
    near: prepare.includes('own=@'),
    ipv6: /\b(?:own|from)=\S*[:@]/.test(prepare),
  };
}
