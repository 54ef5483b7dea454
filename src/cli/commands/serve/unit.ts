import { join } from 'node:path';
import { systemdWord } from '../../../render/machine/systemd-word.ts';

/** The systemd unit that `serve --unit` prints. */

interface UnitInput {
  /** Program with an absolute path, and its arguments. */
  readonly argv: readonly [string, ...string[]];
  readonly dir: string;
  /** The cluster directory, if it contains `dir`: the unit hides its keys from the server. */
  readonly clusterDir: string | undefined;
  /** The owner of `dir`, which other users cannot read. */
  readonly owner: { readonly uid: number; readonly gid: number };
  /** The server listens on a port below 1024. */
  readonly isPrivileged: boolean;
}

/** Files with keys next to `serve/` in a cluster directory. */
const SECRETS = ['pki', 'nodes', 'user-data', 'admin.conf', 'super-admin.conf'];

/**
 * A systemd service that can only read `dir` and listen. Without any capability to read the files of other users, it must
 * run as the owner of the directory.
 */
export function serveUnit({ argv: [program, ...words], dir, clusterDir, owner, isPrivileged }: UnitInput): string {
  const command = [unitWord(program), ...words.map(systemdWord)].join(' \\\n    ');
  const hidden = clusterDir === undefined ? [] : SECRETS.map((name) => join(clusterDir, name));
  const capability = isPrivileged ? 'CAP_NET_BIND_SERVICE' : '';
  // with a private /tmp, the service could not see these files
  const isInTmp = [program, dir].some((path) => /^(\/var)?\/tmp\//.test(path));
  return `[Unit]
Description=Static pods for kubelets (bootstrap serve)
Wants=network-online.target
After=network-online.target
StartLimitIntervalSec=0

[Service]
Type=exec
ExecStart=${command}
ExecReload=/bin/kill -HUP $MAINPID
Restart=always
RestartSec=2
TimeoutStopSec=20
LimitNOFILE=65536
User=${owner.uid}
Group=${owner.gid}
UMask=0077
${pathLines('ReadOnlyPaths', [dir])}${pathLines('InaccessiblePaths', hidden)}NoNewPrivileges=true
ProtectSystem=strict
ProtectHome=read-only
PrivateTmp=${!isInTmp}
PrivateDevices=true
ProtectKernelTunables=true
ProtectKernelModules=true
ProtectKernelLogs=true
ProtectControlGroups=true
ProtectClock=true
ProtectHostname=true
ProtectProc=invisible
RestrictAddressFamilies=AF_INET AF_INET6 AF_UNIX
RestrictNamespaces=true
RestrictRealtime=true
RestrictSUIDSGID=true
LockPersonality=true
SystemCallArchitectures=native
CapabilityBoundingSet=${capability}
AmbientCapabilities=${capability}

[Install]
WantedBy=multi-user.target
`;
}

/**
 * A line for each path; the prefix `-` makes systemd ignore a missing one. Paths with special characters are left out: systemd has no
 * escapes for them here (config_parse_namespace_path_strv), and these settings are only an additional protection.
 */
function pathLines(setting: string, paths: readonly string[]): string {
  const plain = paths.filter((path) => !/["'\\\u0000-\u001f\u007f]/.test(path));
  return plain.map((path) => `${setting}=${unitWord(`-${path}`)}\n`).join('');
}

/** Quotes a word outside of a command, where systemd expands no variables (systemd.service(5)). */
export function unitWord(text: string): string {
  return systemdWord(text).replaceAll('$$', '$');
}
