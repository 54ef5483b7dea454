import { join } from 'node:path';
import { onlyFunctions, readScript } from '../../machines/node-script.ts';
import { CONTAINERD_DROP_IN, MODULES_FILE, SYSCTLS_FILE } from '../../render/layout.ts';
import { posixQuoted } from '../../util/posix-quote.ts';
import type { Payload } from './payload.ts';
import { BY, type Secrets, type UserDataMachine } from './seal.ts';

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
 * @param payload all files of the node, or with `none` only those without secrets
 */
export function firstBootFiles(
  machine: UserDataMachine,
  secrets: Secrets,
  payload: Payload,
  scripts: InstallScripts,
): readonly FirstBootFile[] {
  const text = (name: string, content: string, mode = 0o600): FirstBootFile => ({
    path: `${FIRST_BOOT_DIR}/${name}`,
    content: Buffer.from(content),
    mode,
    isText: true,
  });
  const common = [
    text('install.sh', scripts.install, 0o700),
    text('settings', settings(machine, secrets, payload)),
    ...(machine.offline ? [text('bundle.sh', scripts.bundle)] : []),
    ...Object.entries(machine.packages?.files ?? {}).map(([name, content]) => text(name, content)),
    ...(machine.additional ?? []).map(({ path, content }) => text(`root${path}`, content.toString())),
  ];
  if (secrets.kind !== 'fetch')
    return [...common, { path: `${FIRST_BOOT_DIR}/payload`, content: payload.content, mode: 0o600, isText: false }];
  return [
    ...common,
    text('fetch.sh', scripts.fetch),
    text('fetch', `url = "${secrets.url.replace(/["\\]/g, '\\$&')}"\n`),
    text('key', `${secrets.sealed.key.reveal()}\n`),
  ];
}

/** These units start before the first-boot script has written their files, so the script restarts them. */
const READERS = [
  [MODULES_FILE, 'systemd-modules-load.service'],
  [SYSCTLS_FILE, 'systemd-sysctl.service'],
  [CONTAINERD_DROP_IN, 'containerd.service'],
] as const;

function settings(machine: UserDataMachine, secrets: Secrets, payload: Payload): string {
  const readers = READERS.filter(([file]) => machine.fileSet.files.some(({ path }) => path === file));
  const values = {
    secrets: secrets.kind,
    digest: machine.digest,
    etcd: machine.etcdDataDir ?? '',
    prepare: machine.prepare,
    sha256: payload.sha256,
    by: BY,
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

/** The scripts of the first boot without comments, empty lines and indentation, because the size of user-data is limited. */
export interface InstallScripts {
  readonly install: string;
  /** Defines `prepare_machine`; part of `install`. */
  readonly machine: string;
  /** The part of `machine` for firewalld and SELinux. */
  readonly redHat: string;
  /** An additional part of `install` that downloads the payload. */
  readonly fetch: string;
  /** An additional part of `install` that installs an offline bundle. */
  readonly bundle: string;
  /** An additional part of `install` that installs packages from repositories. */
  readonly packages: string;
  /** The script with which `apply` installs packages. */
  readonly installer: string;
  /** node.sh with only the verbs for scheduled snapshots. The first change by `apply` replaces it. */
  readonly backup: string;
  /** A shorter version for user-data that would be too large: containerd keeps the configuration of the image. */
  readonly small?: InstallScripts;
}

/** @param packageDir the root directory of the package, with `templates/` */
export function readInstallScripts(packageDir: string): InstallScripts {
  const read = (name: string) => withoutComments(readScript(join(packageDir, 'templates', name)));
  const [install, machine] = [read('user-data/install.sh'), read('node/machine.sh')];
  const containerd = read('node/containerd.sh');
  const shorter = (script: string) => script.replace(containerd, () => 'configure_containerd() { :; }\n');
  // these have multi-line strings
  const whole = (name: string) => readScript(join(packageDir, 'templates/node', name)).replace(/^ *(?:#.*)?\n/gm, '');
  const parts = {
    redHat: read('node/red-hat.sh'),
    fetch: read('user-data/fetch.sh'),
    bundle: read('user-data/bundle.sh'),
    packages: read('user-data/packages.sh'),
    installer: whole('packages.sh'),
    backup: onlyFunctions(whole('node.sh'), ['do_backup', 'do_try_snapshot']),
  };
  return { install, machine, ...parts, small: { install: shorter(install), machine: shorter(machine), ...parts } };
}

/** The shorter scripts for a cluster that changes neither firewalld nor SELinux. */
export function withoutRedHat(scripts: InstallScripts): InstallScripts {
  const { install, machine, redHat } = scripts;
  return { ...scripts, install: install.replace(redHat, ''), machine: machine.replace(redHat, '') };
}

/** The shorter scripts for a node whose etcd runs as root. */
export function withoutEtcdUser(scripts: InstallScripts): InstallScripts {
  return { ...scripts, install: scripts.install.replace(/^check_user\(\) \{\n.*?^\}\n|^check_user\n/gms, '') };
}

/** Removing indentation is safe: the scripts contain no here-documents and no multi-line strings. */
function withoutComments(script: string): string {
  const lines = script.split('\n').map((line) => line.trim());
  const code = lines.filter((line) => line.startsWith('#!') || !/^(?:#|$)/.test(line));
  return `${code.join('\n')}\n`;
}
