import { FORMATS } from '../../../config/schema/formats.ts';
import { DEFAULT_VERSION, newestPatch, newestVersion } from '../../../kubernetes/versions/version.ts';
import type { Diagnostic } from '../../../util/errors.ts';
import { addressProblems, type NewNode, nodeNameProblem, readAddresses } from '../../../workflows/init/new-node.ts';
import { Interrupted } from '../../output/format.ts';
import type { InitOptions } from './init.ts';

/** The questions that `init` asks on a terminal. */

/** Validates an answer. Returns the problem, or undefined if the answer is valid. */
type Check = (value: string) => string | undefined;

/** Returns the errors of the cluster file that the answers so far would generate, even if answers are still missing. */
export type AnswerCheck = (answers: InitOptions) => readonly Diagnostic[];

/** The newest known patch for a minor version, as in `upgrade --to 1.34`. Other texts are not changed. */
export function withPatch(version: string | undefined): string | undefined {
  const minor = Number(/^v?1\.(\d{1,4})$/.exec(version ?? '')?.[1]);
  return newestPatch(minor) === undefined ? version : newestVersion(minor);
}

/**
 * Prompts for the options that are not given and have no default. If the user chooses `custom`, also prompts for those with a default.
 * @param missingNodeCount returns how many control-plane nodes these profiles need in addition
 * @throws Interrupted on Ctrl-C
 */
export async function askForOptions(
  given: InitOptions,
  missingNodeCount: (profiles: readonly string[]) => number,
  errorsOf: AnswerCheck,
): Promise<InitOptions> {
  const terminal = await prompts();
  terminal.intro('A new cluster');
  const profile = given.profile?.length ? given.profile : [await askForProfile(terminal)];
  const isSingle = profile.includes('single');
  const choice = await terminal.select('Settings', {
    defaults: defaultsText(given, isSingle),
    custom: 'also ask for names, workers, the load balancer, SSH, packages and the version',
  });
  const ask = choice === 'custom' ? terminal : withDefaults(terminal);

  let { name } = given;
  if (name === undefined && choice === 'custom')
    name = await ask.text('Name of the cluster', 'kubernetes', FORMATS['name']);

  const named = { ...given, name, profile };
  const machines = await askForMachines(ask, named, missingNodeCount, errorsOf);
  const soFar = { ...named, machines };

  const hasWorkers = !machines.every(isControlPlane);
  let { schedulable } = given;
  if (isSingle) schedulable ??= true;
  schedulable ??= await ask.confirm('Run ordinary pods on control-plane nodes?', !hasWorkers);

  const endpointProblem = (answer: InitOptions) =>
    addedError(errorsOf, soFar, answer, { field: /controlPlaneEndpoint/, value: answer.endpoint });
  const endpoint = isSingle ? {} : await askForEndpoint(ask, given, endpointProblem);
  const ssh = await askForSsh(ask, given, machines);
  const installPackages = given.installPackages ?? (await ask.confirm(INSTALL_PACKAGES, true));
  const answers = { ...soFar, schedulable, ...endpoint, ...ssh, installPackages };

  const kubernetesVersion = given.kubernetesVersion ?? (await askForVersion(ask, answers, errorsOf));
  ask.outro('Done.');
  return { ...answers, kubernetesVersion };
}

const INSTALL_PACKAGES =
  'Install containerd and the kubelet? On Red Hat, this opens firewalld and makes SELinux permissive.';

/**
 * The first new error about the field or the value of an answer. Other errors, such as too few nodes, are ignored: later answers may
 * resolve them. An error about two settings is placed at only one of them, so it also counts if it quotes the value that the user has typed.
 */
function addedError(
  errorsOf: AnswerCheck,
  soFar: InitOptions,
  answer: InitOptions,
  { field, value }: { readonly field: RegExp; readonly value?: string | undefined },
): string | undefined {
  const known = new Set(errorsOf(soFar).map(({ message }) => message));
  const added = errorsOf({ ...soFar, ...answer }).filter(({ message }) => !known.has(message));
  const error = added.find(({ at, message }) => field.test(at?.path ?? '') || (value && message.includes(value)));
  return error && [error.message, error.hint].filter(Boolean).join('; ');
}

function askForProfile(ask: Prompts): Promise<string> {
  return ask.select('Type of control plane', {
    ha: '3, 5 or 7 control-plane nodes with etcd on each',
    single: 'one control-plane node',
  });
}

/** @returns the given machines and the new ones, control-plane nodes first */
async function askForMachines(
  ask: Prompts,
  soFar: InitOptions,
  missingNodeCount: (profiles: readonly string[]) => number,
  errorsOf: AnswerCheck,
): Promise<readonly NewNode[]> {
  const { profile = [] } = soFar;
  const machines = [...(soFar.machines ?? [])];
  const add = async (count: number, role?: 'worker') => {
    for (let i = 0; i < count; i++)
      machines.push(await askForMachine(ask, { ...soFar, machines: controlPlaneFirst(machines) }, role, errorsOf));
  };

  if (machines.some(isControlPlane)) await add(missingNodeCount(profile));
  else if (profile.includes('single')) await add(1);
  else await add(Number(await ask.select('Number of control-plane nodes', { '3': '', '5': '', '7': '' })));

  // ask for workers, unless the options or the file of `--nodes` have decided on them
  if (machines.every(isControlPlane) && soFar.nodes === undefined) {
    const countProblem: Check = (value) => (/^\d{1,2}$/.test(value) ? undefined : 'Enter a number from 0 to 99.');
    const workers = Number(await ask.text('Number of workers', '0', countProblem));
    await add(workers, 'worker');
  }
  return controlPlaneFirst(machines);
}

async function askForMachine(
  ask: Prompts,
  soFar: InitOptions,
  role: 'worker' | undefined,
  errorsOf: AnswerCheck,
): Promise<NewNode> {
  const { machines = [] } = soFar;
  const what = role ?? 'control-plane node';
  const prefix = role === 'worker' ? 'w' : 'cp';
  const number = machines.filter((each) => each.role === role).length + 1;
  const name = await ask.text(`Name of ${what} ${number}`, `${prefix}${number}`, (value) =>
    nodeNameProblem(value, new Set(machines.map((each) => each.name))),
  );

  const owners = new Map(machines.flatMap((each) => each.addresses.map((address) => [address, each.name] as const)));
  const nodeAt = (address: string): NewNode => ({
    name,
    role,
    source: `${name}=${address}`,
    ...readAddresses(address),
  });
  const address = await ask.text(`IP address of ${name}`, undefined, (value) => {
    const node = nodeAt(value);
    const answer = { machines: controlPlaneFirst([...machines, node]) };
    const subject = { field: /addresses|serviceSubnet/, value: node.addresses[0] };
    return addressProblems(node, owners)[0] ?? addedError(errorsOf, soFar, answer, subject);
  });
  return nodeAt(address);
}

async function askForVersion(ask: Prompts, soFar: InitOptions, errorsOf: AnswerCheck): Promise<string | undefined> {
  const versionProblem: Check = (value) =>
    addedError(errorsOf, soFar, { kubernetesVersion: withPatch(value) }, { field: /kubernetesVersion/ });
  return withPatch(await ask.optional(`Kubernetes version (default: ${DEFAULT_VERSION})`, versionProblem));
}

/** Describes the most important defaults, except those that the user has overridden with options. */
function defaultsText({ machines = [], ...given }: InitOptions, isSingle: boolean): string {
  const defaults: string[] = [];
  if (!isSingle && !machines.some(isControlPlane)) defaults.push('3 control-plane nodes');
  if (machines.every(isControlPlane)) defaults.push('no workers, so ordinary pods run on control-plane nodes');
  if (!isSingle && !given.loadBalancer) defaults.push('your own load balancer');
  if (!given.sshUser && !given.sshKey) defaults.push("your ssh's settings");
  defaults.push('install containerd and the kubelet (on Red Hat: open firewalld, make SELinux permissive)');
  return defaults.join(', ');
}

/** Answers each question with its default, and prompts only if it has none, or if the default is not valid. */
const withDefaults = (ask: Prompts): Prompts => ({
  ...ask,
  text: async (message, fallback, check) =>
    fallback === undefined || check?.(fallback) ? ask.text(message, undefined, check) : fallback,
  optional: async () => undefined,
  select: async <Value extends string>(_: string, hints: Readonly<Record<Value, string>>) =>
    Object.keys(hints)[0] as Value,
  confirm: async (_, initialValue) => initialValue,
});

/** Only workers have a role. */
const isControlPlane = ({ role }: NewNode): boolean => role === undefined;

const controlPlaneFirst = (all: readonly NewNode[]): readonly NewNode[] => [
  ...all.filter(isControlPlane),
  ...all.filter((each) => !isControlPlane(each)),
];

async function askForEndpoint(
  ask: Prompts,
  { loadBalancer: type, endpoint }: InitOptions,
  problemOf: (answer: InitOptions) => string | undefined,
) {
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

  const question =
    loadBalancer === 'external'
      ? 'Address of the load balancer (host[:port])'
      : "Virtual IP address for the API: an unused address in the nodes' subnet";
  const answer = (endpoint: string) => ({ endpoint, ...(loadBalancer !== 'external' && { loadBalancer }) });
  const endpointError: Check = (value) => FORMATS['endpoint']?.(value) ?? problemOf(answer(value));
  return answer(await ask.text(question, undefined, endpointError));
}

async function askForSsh(ask: Prompts, given: InitOptions, machines: readonly NewNode[]) {
  // does not ask if every machine has its own value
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

    /** @param hints the choices, each with the text that is shown next to it */
    select: async <Value extends string>(message: string, hints: Readonly<Record<Value, string>>) => {
      const options = Object.entries<string>(hints).map(([value, hint]) => ({
        value,
        label: value,
        ...(hint && { hint }),
      }));
      return answered(await clack.select({ message, options, output })) as Value;
    },

    confirm: async (message: string, initialValue: boolean) =>
      answered(await clack.confirm({ message, initialValue, output })),
    intro: (title: string) => clack.intro(title, { output }),
    outro: (message: string) => clack.outro(message, { output }),
  };
}
