import { shellQuoted } from '../../src/util/posix-quote.ts';
import { onOneLine, quickStartCommands } from '../support/readme.ts';
import type { Options } from './options.ts';

/** Of the README's cluster, and of its directory. */
export const NAME = 'prod';

export interface Machine {
  /** Of its node. */
  readonly name: string;
  readonly user: string;
  readonly host: string;
}

export const machinesOf = ({ logins }: Options): readonly Machine[] =>
  logins.map((login, i) => {
    const [user = '', host = ''] = login.split('@');
    return { name: `cp${i + 1}`, user, host };
  });

/**
 * The quick start of README.md as shell commands, for these machines and without questions.
 * @param addresses of the machines in their own network
 * @throws Error if the README has changed so much that the commands cannot be adapted
 */
export function quickStart(options: Options, addresses: readonly string[]) {
  const [init = '', apply = '', ...rest] = quickStartCommands().map(onOneLine);
  const { endpoint, sshConfig, from, initArguments } = options;
  const machines = machinesOf(options);
  const nodes = machines.map(({ name, user }, i) => `--node ${name}=${user}@${addresses[i]}`).join(' ');
  const changes = [
    [new RegExp(`--dir ${NAME} --name ${NAME} `), '$&'],
    [
      /--endpoint \S+ --load-balancer kube-vip/,
      endpoint ? `--endpoint ${endpoint} --load-balancer kube-vip` : '--load-balancer local',
    ],
    [/(?: --node \S+){3}/, ` ${nodes}`],
    [/ --ssh-user \S+/, ''],
  ] as const;
  const settings = [
    ...(sshConfig ? ['spec.ssh.configFile=ssh_config'] : []),
    ...machines.flatMap(({ host }, i) => (host === addresses[i] ? [] : [`spec.nodes[${i}].ssh.host=${host}`])),
  ];
  const added = ['--kubernetes-version', from, ...settings.flatMap((each) => ['--set', each]), ...initArguments];
  return {
    init: [changes.reduce((line, [old, text]) => replaced(line, old, text), init), ...added.map(shellQuoted)].join(' '),
    // --accept-new-host-keys needs this trust if the user's --ssh-config has a UserKnownHostsFile
    apply: replaced(apply, /^bootstrap apply .*/, `$& --yes${sshConfig ? ' --trust-cluster-file' : ''}`),
    deploy: rest.slice(0, -1).join(' && '),
    reset: replaced(rest.at(-1) ?? '', /^bootstrap reset .*--all/, `$& --yes --confirm ${NAME}`),
  };
}

function replaced(command: string, old: RegExp, text: string): string {
  if (!old.test(command))
    throw new Error(`README.md: \`${command}\` no longer matches ${old}; update ${import.meta.url}`);
  return command.replace(old, text);
}
