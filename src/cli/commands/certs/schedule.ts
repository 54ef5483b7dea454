import { createHash } from 'node:crypto';
import { existsSync, statSync } from 'node:fs';
import { userInfo } from 'node:os';
import { join, resolve } from 'node:path';
import { isProfilePath } from '../../../config/profiles/find.ts';
import { givenIdentity } from '../../../directory/keys/unlock.ts';
import { load } from '../../../directory/load/load-cluster.ts';
import type { Workspace } from '../../../directory/workspace.ts';
import { unlockKeys } from '../../../pki/age/keys.ts';
import { renewalWindow } from '../../../pki/checks/life.ts';
import { isEncrypted } from '../../../pki/store.ts';
import { systemdWord } from '../../../render/machine/systemd-word.ts';
import { suggest } from '../../../util/advice.ts';
import { BootstrapError } from '../../../util/errors.ts';
import { posixQuoted } from '../../../util/posix-quote.ts';
import { DAY_MS, HOUR_MS, MINUTE_MS } from '../../../util/time-units.ts';
import { expiresWithin as parseExpiresWithin } from '../../../workflows/certs/select.ts';
import type { OptionsOf } from '../../command-parts.ts';
import type { CERTS_SCHEDULE_OPTIONS } from '../../definitions/certs.ts';
import { ownProgram } from '../../entry/started-as.ts';
import { type Io, processIo } from '../../io.ts';
import { wrap } from '../../output/format.ts';
import { workspaceFor } from '../../workspace.ts';
import { unitWord } from '../serve/unit.ts';

export type CertsScheduleOptions = OptionsOf<typeof CERTS_SCHEDULE_OPTIONS>;

/** A scheduled command: a service with a timer, or a line of a crontab. */
interface Job {
  /** `renew`, `metrics`: part of the unit names. */
  readonly name: string;
  readonly description: string;
  /** Program and arguments, with absolute paths. */
  readonly argv: readonly [string, ...string[]];
  /** Environment variables. */
  readonly variables: Readonly<Record<string, string>>;
  /** The interval if the user sets none. */
  readonly often: 'daily' | 'hourly';
  readonly onCalendar?: string | undefined;
}

const TWO_DAYS = 2 * DAY_MS;

/** `certs schedule`: prints a timer or cron line that renews certificates; installs nothing. */
export async function certsSchedule(options: CertsScheduleOptions): Promise<number> {
  const io = processIo(options);
  const { cron = false, onCalendar, prometheus } = options;
  checkOptions(options);

  const workspace = workspaceFor(options);
  const { cluster } = load(workspace, options);
  const certValidity = cluster.pki.certValidityHours * HOUR_MS;
  const { expiresWithin = durationOption(renewalWindow(certValidity)) } = options;
  const within = parseExpiresWithin(expiresWithin, { certValidity }) ?? 0;

  // without an age identity, no job can renew with encrypted keys; the metrics job still works, because it needs no keys
  const onlyMetrics =
    prometheus !== undefined && givenIdentity() === undefined && isEncrypted(join(workspace.dir, 'pki'));
  const identity = onlyMetrics ? undefined : await identityFile(workspace);

  const clusterArgs = clusterArguments(workspace, options);
  const argvOf = (...words: readonly string[]): Job['argv'] => [...ownProgram(), ...words];
  const jobs: Job[] = [];
  if (!onlyMetrics)
    jobs.push({
      name: 'renew',
      description: `Renew certificates of the Kubernetes control plane "${cluster.name}"`,
      argv: argvOf('certs', 'renew', '--expires-within', expiresWithin, '--apply', '--yes', ...clusterArgs),
      variables: identity === undefined ? {} : { [IDENTITY_VARIABLE]: identity },
      // a daily job could miss a short renewal window
      often: within > TWO_DAYS ? 'daily' : 'hourly',
      onCalendar,
    });
  if (prometheus !== undefined)
    jobs.push({
      name: 'metrics',
      description: `Write expiry dates of certificates of the Kubernetes control plane "${cluster.name}"`,
      argv: argvOf('certs', 'list', '--prometheus', resolve(prometheus), ...clusterArgs),
      variables: {},
      often: 'hourly',
    });

  const user = userInfo().username;
  if (cron) printCrontab(jobs, user, io);
  else printUnits(jobs, cluster.name, user, io);

  const advice = onlyMetrics
    ? `no job renews certificates, because the keys are encrypted. To get that job too, run this command with ${IDENTITY_VARIABLE}=FILE`
    : `the job runs as ${user}, who must be able to connect to the nodes with ssh, without an agent or a passphrase prompt`;
  note(io, advice);
  if (identity !== undefined) note(io, `it decrypts the keys with ${identity}, so this file must be kept`);
  return 0;
}

const PRINTABLE_LINE = /^[\x20-\x7e]*\S[\x20-\x7e]*$/;

function checkOptions({ onCalendar, prometheus }: CertsScheduleOptions): void {
  if (onCalendar !== undefined && !PRINTABLE_LINE.test(onCalendar)) {
    const what = `--on-calendar ${JSON.stringify(onCalendar)}`;
    throw new BootstrapError('usage', `${what} is not a valid time: see systemd.time(7)`);
  }
  if (prometheus === '-') throw new BootstrapError('usage', '--prometheus needs a file here, not stdout');
}

/** The options with which a job reads the same cluster as this command. */
function clusterArguments(
  workspace: Workspace,
  { file, profile = [], set = [] }: CertsScheduleOptions,
): readonly string[] {
  const words = ['--dir', workspace.dir];
  if (file !== undefined) words.push('--file', workspace.clusterFile);
  for (const name of profile)
    words.push('--profile', isProfilePath(name, workspace.profileFolders) ? resolve(name) : name);
  for (const setting of set) words.push('--set', setting);
  if (workspace.trusted) words.push('--trust-cluster-file');
  return words;
}

function printCrontab(jobs: readonly Job[], user: string, io: Io): void {
  const lines = cronLines(jobs);
  io.exactResult({ user, crontab: lines }, () => lines.join('\n'));
  note(io, `add ${lines.length > 1 ? 'these lines' : 'this line'} to the crontab of ${user} with \`crontab -e\``);
}

function printUnits(jobs: readonly Job[], cluster: string, user: string, io: Io): void {
  const units = unitsFor(jobs, cluster, user);
  const texts = units.map(({ path, content }) => `# ${path}\n${content}`);
  io.exactResult({ user, units }, () => texts.join('\n').trimEnd());

  const timers = units.filter(({ path }) => path.endsWith('.timer')).map(({ path }) => path.split('/').at(-1));
  note(
    io,
    `save each part to the file in its first line, then run \`systemctl daemon-reload\` and \`systemctl enable --now ${timers.join(' ')}\``,
  );
}

const note = (io: Io, text: string): void => io.note(wrap(text, io.columns).join('\n'));

const IDENTITY_VARIABLE = 'BOOTSTRAP_AGE_IDENTITY';

/**
 * The absolute path of an age identity that decrypts the keys without a prompt; undefined if they are not encrypted.
 * @throws BootstrapError if a job could not decrypt them
 */
async function identityFile({ dir, show }: Workspace): Promise<string | undefined> {
  const root = join(dir, 'pki');
  if (!isEncrypted(root)) return undefined;

  const unusable = (why: string) =>
    new BootstrapError('usage', `the job could not decrypt the keys in ${show(root)}: ${why}`, {
      hint: [
        `run this command with ${IDENTITY_VARIABLE}=FILE, where FILE contains an age identity without a passphrase.`,
        `\`age-keygen -o FILE\` creates one, and ${suggest('bootstrap pki rekey --recipient age1…')} lets it decrypt the keys`,
      ].join('\n  '),
    });

  const given = givenIdentity();
  if (given === undefined) throw unusable(`${IDENTITY_VARIABLE} is not set`);
  const identity = resolve(given);
  // pipes and file descriptors exist only for this process. The value may be the identity itself, so it is not shown
  const isOfThisProcess = /^\/(?:dev\/(?:fd\/|stdin$)|proc\/)/.test(identity);
  if (isOfThisProcess || !existsSync(identity) || !statSync(identity).isFile())
    throw unusable(`${IDENTITY_VARIABLE} is not the path of a regular file`);

  const askPassphrase = (file: string) =>
    Promise.reject(
      unusable(file === identity ? `${file} needs a passphrase` : `${identity} is not one of their recipients`),
    );
  await unlockKeys(root, { identity, show, askPassphrase, cache: new Map() });
  return identity;
}

/** A duration as the value of an option: whole days, or minutes if it is less than a day. */
function durationOption(milliseconds: number): string {
  const days = Math.floor(milliseconds / DAY_MS);
  return days ? `${days}d` : `${Math.max(1, Math.floor(milliseconds / MINUTE_MS))}m`;
}

/**
 * A line of a user's crontab for each job. The minute is derived from the command: it stays the same, but differs between
 * clusters.
 */
function cronLines(jobs: readonly Job[]): readonly string[] {
  return jobs.map(({ argv, variables, often }) => {
    const [minuteByte = 0, hourByte = 0] = createHash('sha256').update(argv.join('\0')).digest();
    const minute = minuteByte % 60;
    const hourAtNight = 1 + (hourByte % 5);
    const when = often === 'hourly' ? `${minute} * * * *` : `${minute} ${hourAtNight} * * *`;

    // the variables precede the command: on a separate line, they would apply to all later jobs of the crontab
    const settings = Object.entries(variables).map(([name, value]) => `${name}=${cronWord(value)}`);
    return [when, ...settings, ...argv.map(cronWord)].join(' ');
  });
}

/**
 * In a crontab, % ends the command unless it has a backslash (crontab(5)). Some crons remove the backslash, others leave
 * it to the shell, which removes it only outside quotes.
 */
function cronWord(word: string): string {
  if (/[\n\r]/.test(word)) {
    throw new BootstrapError('usage', `${JSON.stringify(word)} contains a line break, which a crontab cannot contain`, {
      hint: 'remove the line break, or leave out --cron to get a systemd timer',
    });
  }
  const parts = word.split('%').map((part) => (part === '' ? '' : posixQuoted(part)));
  return parts.join('\\%') || "''";
}

function unitsFor(jobs: readonly Job[], cluster: string, user: string) {
  return jobs.flatMap((job) => {
    const base = `/etc/systemd/system/bootstrap-certs-${job.name}-${cluster.replace(/[^A-Za-z0-9_.-]/g, '-')}`;
    return [
      { path: `${base}.service`, content: service(job, user) },
      { path: `${base}.timer`, content: timer(job) },
    ];
  });
}

function service({ description, argv: [program, ...words], variables }: Job, user: string): string {
  const settings = Object.entries(variables).map(([name, value]) => `Environment=${unitWord(`${name}=${value}`)}\n`);
  return `[Unit]
Description=${escapeSpecifiers(description)}
Wants=network-online.target
After=network-online.target

[Service]
Type=oneshot
User=${escapeSpecifiers(user)}
${settings.join('')}ExecStart=${[unitWord(program), ...words.map(systemdWord)].join(' ')}
`;
}

function timer({ description, often, onCalendar }: Job): string {
  return `[Unit]
Description=${escapeSpecifiers(description)}

[Timer]
OnCalendar=${escapeSpecifiers(onCalendar ?? often)}
RandomizedDelaySec=${often === 'daily' && onCalendar === undefined ? '6h' : '10min'}
Persistent=true

[Install]
WantedBy=timers.target
`;
}

/** In a unit, % begins a specifier. */
const escapeSpecifiers = (text: string): string => text.replaceAll('%', '%%');
