import { FORMATS } from '../../../config/formats.ts';
import { DEFAULT_VERSION } from '../../../kubernetes/version.ts';
import { Interrupted } from '../../output/format.ts';
import type { InitOptions } from './init.ts';
import { addressProblems, type NewNode, nodeNameProblem, readAddresses } from './new-node.ts';

type Check = (value: string) => string | undefined;

/**
 * Prompts for the options that are not given.
 * @param missing returns how many control-plane nodes these profiles need in addition
 * @throws Interrupted on Ctrl-C
 */
export async function askForOptions(
  given: InitOptions,
  missing: (profiles: readonly string[]) => number,
): Promise<InitOptions> {
  const ask = await prompts();
  ask.intro('A new cluster');
  const name = given.name ?? (await ask.text('Name of the cluster', 'kubernetes', FORMATS['name']));
  const profile = given.profile?.length
    ? given.profile
    : [
        await ask.select('Type of control plane', {
          ha: '3, 5 or 7 control-plane nodes with etcd on each',
          single: 'one control-plane node',
        }),
      ];
  const isSingle = profile.includes('single');
  const machines = [...(given.machines ?? [])];
  const add = async (what: string, prefix: string, role?: 'worker') => {
    const number = machines.filter((each) => each.role === role).length + 1;
    const name = await ask.text(`Name of ${what} ${number}`, `${prefix}${number}`, (value) =>
      nodeNameProblem(value, new Set(machines.map((each) => each.name))),
    );
    const owners = new Map(machines.flatMap((each) => each.addresses.map((address) => [address, each.name] as const)));
    const address = await ask.text(
      `IP address of ${name}`,
      undefined,
      (value) => addressProblems(readAddresses(value), owners)[0],
    );
    machines.push({ name, role, source: `${name}=${address}`, ...readAddresses(address) });
  };
  const count = async () => Number(await ask.select('Number of control-plane nodes', { 3: '', 5: '', 7: '' }));
  const toAdd = machines.some(isControlPlane) ? missing(profile) : isSingle ? 1 : await count();
  for (let i = 0; i < toAdd; i++) await add('control-plane node', 'cp');
  if (machines.every(isControlPlane) && given.nodes === undefined) {
    const isCount: Check = (value) => (/^\d{1,2}$/.test(value) ? undefined : 'Enter a number from 0 to 99.');
    const workers = Number(await ask.text('Number of workers', '0', isCount));
    for (let i = 0; i < workers; i++) await add('worker', 'w', 'worker');
  }
  const hasWorkers = !machines.every(isControlPlane);
  const answers = {
    name,
    profile,
    machines: [...machines.filter(isControlPlane), ...machines.filter((each) => !isControlPlane(each))],
    schedulable:
      given.schedulable ?? (isSingle || (await ask.confirm('Run ordinary pods on control-plane nodes?', !hasWorkers))),
    ...(isSingle ? {} : await askForEndpoint(ask, given)),
    ...(await askForSsh(ask, given, machines)),
    installPackages:
      given.installPackages ??
      (await ask.confirm(
        'Install containerd and the kubelet? On Red Hat, this opens firewalld and makes SELinux permissive.',
        true,
      )),
    kubernetesVersion:
      given.kubernetesVersion ??
      (await ask.optional(`Kubernetes version (default: ${DEFAULT_VERSION})`, FORMATS['kubernetes-version'])),
  };
  ask.outro('Done.');
  return { ...given, ...answers };
}

const isControlPlane = ({ role }: NewNode): boolean => role === undefined;

async function askForEndpoint(ask: Prompts, { loadBalancer: type, endpoint }: InitOptions) {
  if (endpoint !== undefined) return {};
  const loadBalancer =
    type ??
    (await ask.select('Load balancer for the Kubernetes API', {
      external: 'your own, or that of your cloud',
      'kube-vip': 'a virtual IP address that moves between the control-plane nodes; not for clouds',
      'haproxy-keepalived': 'the same, and distributes connections to all of them',
      local: 'a load balancer on each node, for networks in which addresses cannot move',
    }));
  if (loadBalancer === 'local') return { loadBalancer };
  const where =
    loadBalancer === 'external'
      ? 'Address of the load balancer (host[:port])'
      : "Virtual IP address for the API: an unused address in the nodes' subnet";
  const answer = await ask.text(where, undefined, FORMATS['endpoint']);
  return { endpoint: answer, ...(loadBalancer !== 'external' && { loadBalancer }) };
}

async function askForSsh(ask: Prompts, given: InitOptions, machines: readonly NewNode[]) {
  const unlessKnown = (key: 'user' | 'identityFile' | 'jumpHost', message: string, format: string) =>
    machines.every(({ ssh }) => ssh?.[key] !== undefined) ? undefined : ask.optional(message, FORMATS[format]);
  return {
    sshUser: given.sshUser ?? (await unlessKnown('user', "SSH user (default: your ssh's)", 'ssh-user')),
    sshKey: given.sshKey ?? (await unlessKnown('identityFile', "Private SSH key (default: your ssh's)", 'local-file')),
    sshJump: given.sshJump ?? (await unlessKnown('jumpHost', 'SSH jump host (default: none)', 'ssh-jump-host')),
  };
}

type Prompts = Awaited<ReturnType<typeof prompts>>;

async function prompts() {
  const clack = await import('@clack/prompts');
  const output = process.stderr;
  const answered = <T>(answer: T): Exclude<T, symbol> => {
    if (clack.isCancel(answer)) throw new Interrupted('Nothing was written.');
    return answer as Exclude<T, symbol>;
  };
  /** @param fallback used for an empty answer; without it, an answer is required */
  const text = async (message: string, fallback: string | undefined, check?: Check): Promise<string> =>
    answered(
      await clack.text({
        message,
        ...(fallback && { defaultValue: fallback, placeholder: fallback }),
        validate: (value) => {
          const meant = value || fallback;
          if (meant === undefined) return 'An answer is required.';
          return meant ? check?.(meant) : undefined;
        },
        output,
      }),
    );
  return {
    text,
    optional: async (message: string, check?: Check) => (await text(message, '', check)) || undefined,
    /** @param hints by value */
    select: async (message: string, hints: Readonly<Record<string, string>>): Promise<string> => {
      const options = Object.entries(hints).map(([value, hint]) => ({ value, label: value, ...(hint && { hint }) }));
      return answered(await clack.select({ message, options, output }));
    },
    confirm: async (message: string, initialValue: boolean) =>
      answered(await clack.confirm({ message, initialValue, output })),
    intro: (title: string) => clack.intro(title, { output }),
    outro: (message: string) => clack.outro(message, { output }),
  };
}
