import { existsSync, readdirSync, statSync } from 'node:fs';
import { isIP } from 'node:net';
import { resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { DEFAULT_VERSION, newestPatch, parseVersion } from '../../src/kubernetes/versions/version.ts';

export const USAGE = `Usage: npm run acceptance -- [options] USER@HOST USER@HOST USER@HOST [-- ARGUMENTS OF INIT]

Creates a cluster on three machines with the installed bootstrap, tests it, and removes it (docs/guides/acceptance.md).

  --endpoint ADDRESS  an unused address in their subnet, for kube-vip (default: a load balancer on each node)
  --to VERSION        Kubernetes version after the upgrade (default: ${DEFAULT_VERSION})
  --from VERSION      version of the new cluster (default: the minor version before; that of --to: no upgrade)
  --network-policy    test a NetworkPolicy even if the arguments of init choose a plugin or profile
  --ssh-config FILE   instead of ~/.ssh/config
  --dir DIR           a new directory for the cluster directory and the logs (default: a temporary one)
  --keep              do not remove the cluster
  --yes               do not ask for confirmation`;

export interface Options {
  /** `USER@HOST` */
  readonly logins: readonly string[];
  readonly from: string;
  readonly to: string;
  readonly isMinorUpgrade: boolean;
  readonly endpoint: string | undefined;
  readonly sshConfig: string | undefined;
  readonly dir: string | undefined;
  readonly networkPolicy: boolean;
  readonly keep: boolean;
  readonly yes: boolean;
  readonly initArguments: readonly string[];
}

/**
 * @param cwd for relative paths
 * @throws Error for a usage error
 */
export function parseOptions(argv: readonly string[], cwd: string): Options {
  const end = argv.includes('--') ? argv.indexOf('--') : argv.length;
  const [text, flag] = [{ type: 'string' }, { type: 'boolean', default: false }] as const;
  const { values, positionals: logins } = parseArgs({
    args: argv.slice(0, end),
    allowPositionals: true,
    options: {
      endpoint: text,
      from: text,
      to: text,
      'ssh-config': text,
      dir: text,
      'network-policy': flag,
      keep: flag,
      yes: flag,
    },
  });
  const invalid = logins.find((login) => !/^\w[\w.-]*@[\w:][\w.:-]*$/.test(login));
  if (invalid !== undefined) throw new Error(`"${invalid}" is not USER@HOST`);
  if (logins.length !== 3 || new Set(logins.map((login) => login.split('@')[1])).size !== 3)
    throw new Error('three different machines are required');
  const { endpoint, keep, yes } = values;
  if (endpoint !== undefined && !isIP(endpoint)) throw new Error(`--endpoint: "${endpoint}" is not an IP address`);
  const [sshConfig, dir] = [values['ssh-config'], values.dir].map((path) => path && resolve(cwd, path));
  if (sshConfig !== undefined && !existsSync(sshConfig)) throw new Error(`--ssh-config: ${sshConfig} not found`);
  if (dir !== undefined && existsSync(dir) && (!statSync(dir).isDirectory() || readdirSync(dir).length))
    throw new Error(`--dir: ${dir} is not an empty directory`);

  const given = argv.slice(end + 1);
  // the setting is an error with another plugin than flannel
  const choosesNetwork = given.some((argument) => /--profile|networking(=|\.plugin|\.networkPolicy)/.test(argument));
  return {
    ...{ logins, endpoint, sshConfig, dir, keep, yes },
    ...versions(values.from, values.to),
    networkPolicy: values['network-policy'] || !choosesNetwork,
    initArguments: choosesNetwork ? given : ['--set', 'spec.networking.networkPolicy=true', ...given],
  };
}

function versions(
  fromText: string | undefined,
  toText = DEFAULT_VERSION,
): Pick<Options, 'from' | 'to' | 'isMinorUpgrade'> {
  const to = versionOf('--to', toText);
  const patch = newestPatch(to.minor - 1);
  const from = versionOf('--from', fromText ?? (patch === undefined ? to.text : `v1.${to.minor - 1}.${patch}`));
  const isMinorUpgrade = from.minor === to.minor - 1;
  // an upgrade over several minor versions cannot be undone
  if (!isMinorUpgrade && (from.minor !== to.minor || from.patch > to.patch))
    throw new Error(`--from ${from.text} must be at most one minor version older than --to ${to.text}, and not newer`);
  return { from: from.text, to: to.text, isMinorUpgrade };
}

function versionOf(option: string, text: string) {
  const version = parseVersion(text);
  if ('error' in version) throw new Error(`${option}: ${version.error}; ${version.hint}`);
  return version;
}
