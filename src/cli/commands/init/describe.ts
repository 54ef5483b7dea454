import { createSocket } from 'node:dgram';
import { existsSync } from 'node:fs';
import { hostname, networkInterfaces } from 'node:os';
import { expandHome } from '../../../config/read/read-file.ts';
import { FORMATS } from '../../../config/schema/formats.ts';
import { packageVersionProblem } from '../../../kubernetes/versions/version.ts';
import { suggest } from '../../../util/advice.ts';
import { BootstrapError, type Diagnostic } from '../../../util/errors.ts';
import { count } from '../../../util/text.ts';
import { type NewNode, nodeFaults, optionProblem, readNodes } from '../../../workflows/init/new-node.ts';
import type { Io } from '../../io.ts';
import type { InitOptions } from './init.ts';
import { readInventory } from './inventory/read.ts';
import { type AnswerCheck, askForOptions, withPatch } from './prompts.ts';

/** Turns the options of `init`, and the answers to its prompts, into the description of a new cluster. */

/**
 * Resolves aliases, reads the machines, and checks the options that describe a new cluster. Errors then refer to the options instead of a
 * cluster file that does not exist yet.
 * @throws BootstrapError `usage` with all errors
 */
export async function readOptions(given: InitOptions): Promise<InitOptions> {
  const inventory = given.nodes === undefined ? undefined : await readInventory(given.nodes);
  const fromKubeadm = given.fromKubeadm ?? given.config;
  const endpoint = given.endpoint ?? given.controlPlaneEndpoint ?? inventory?.endpoint;
  const endpointOption = given.controlPlaneEndpoint === undefined ? '--endpoint' : '--control-plane-endpoint';

  const controlPlane = readNodes(given.node ?? [], '--node');
  const workers = [readNodes(given.host ?? [], '--host'), readNodes(given.worker ?? [], '--worker')];
  const machines = inventory?.machines ?? [
    ...controlPlane.nodes,
    ...workers.flatMap(({ nodes }) => nodes.map((node): NewNode => ({ ...node, role: 'worker' }))),
  ];

  const diagnostics = [
    ...formatProblems('--name', 'name', given.name),
    ...formatProblems(endpointOption, 'endpoint', endpoint),
    ...[controlPlane, ...workers].flatMap((each) => each.diagnostics),
    ...nodeFaults(machines),
    ...versionProblems(given),
    ...sshKeyProblems(given).filter(({ severity }) => severity === 'error'),
  ];
  if (diagnostics.length)
    throw new BootstrapError(
      'usage',
      `${count(diagnostics.length, 'error')} in the options of ${suggest('bootstrap init')}`,
      {
        diagnostics,
      },
    );

  return {
    ...given,
    kubernetesVersion: withPatch(given.kubernetesVersion),
    fromKubeadm,
    endpoint,
    machines,
    notCarried: inventory?.notCarried,
  };
}

function formatProblems(option: string, format: string, value: string | undefined): readonly Diagnostic[] {
  if (value === undefined) return [];
  const message = FORMATS[format]?.(value);
  return message === undefined ? [] : [optionProblem(`${option} ${value}`, message)];
}

function versionProblems({ kubernetesVersion }: InitOptions): readonly Diagnostic[] {
  const problem = packageVersionProblem(kubernetesVersion ?? '');
  return problem ? [optionProblem(`--kubernetes-version ${kubernetesVersion}`, problem.error, problem.hint)] : [];
}

/**
 * Checks `--ssh-key`. A missing private key is only a warning, because `apply` may run on a different machine.
 * So is an existing public key: ssh accepts it if its agent has the private key.
 */
export function sshKeyProblems({ sshKey }: InitOptions): readonly Diagnostic[] {
  if (sshKey === undefined) return [];

  const option = `--ssh-key ${sshKey}`;
  const isPublic = sshKey.endsWith('.pub');
  const exists = existsSync(expandHome(sshKey));
  const usePrivate = `use the private key, usually ${sshKey.replace(/\.pub$/, '')}`;
  if (isPublic && !exists)
    return [optionProblem(option, 'the file does not exist, and has the name of a public key', usePrivate)];
  if (!isPublic && exists) return [];

  const problem = isPublic
    ? optionProblem(option, 'is a public key, which only works if your SSH agent has the private one', usePrivate)
    : optionProblem(option, 'the file does not exist', 'create it, or correct spec.ssh.identityFile');
  return [{ ...problem, severity: 'warning' }];
}

/**
 * Completes the options for a new cluster: with prompts on a terminal, or with this machine.
 * @param check validates the answers to the prompts
 * @param inheritsEndpoint the profiles make `--endpoint` unnecessary
 * @throws BootstrapError `usage` with all missing options and a command that works
 */
export async function describeCluster(
  given: InitOptions,
  io: Io,
  check: AnswerCheck,
  inheritsEndpoint: boolean,
): Promise<InitOptions> {
  const { machines = [], profile: givenProfiles = [] } = given;
  // only workers have a role
  const controlPlaneCount = machines.filter(({ role }) => role === undefined).length;
  const profile = givenProfiles.length ? givenProfiles : defaultProfiles(controlPlaneCount);
  const known = { ...given, profile };

  // workers without a profile are standalone kubelets, which need no further options
  const hasOnlyWorkers = machines.length > 0 && controlPlaneCount === 0;
  if (hasOnlyWorkers && !profile.length) return known;
  if (profile.includes('single') && controlPlaneCount === 0) {
    const machine = await thisMachine();
    if (machine) return { ...known, machines: [machine, ...machines] };
  }

  const missing = missingOptions(known, controlPlaneCount).filter(
    (option) => option !== '--endpoint' || !inheritsEndpoint,
  );
  // a quorum that survives the loss of one node needs three
  const missingNodes = (profiles: readonly string[]) => (isHa(profiles) ? Math.max(0, 3 - controlPlaneCount) : 0);
  const canAsk = io.interactive && !given.yes;
  if (canAsk && (missing.length || missingNodes(profile))) return askForOptions(known, missingNodes, check);
  if (!missing.length) return known;

  const message = `the cluster file does not exist yet; to create one, add ${missing.join(' and ')}`;
  const prompts = given.yes ? '' : `\n  In a terminal, ${suggest('bootstrap init')} prompts for them.`;
  throw new BootstrapError('usage', message, {
    hint: `for example ${suggest(exampleWith(isHa(profile) ? profile : ['ha']))}${prompts}`,
  });
}

function defaultProfiles(controlPlaneCount: number): readonly string[] {
  if (controlPlaneCount === 0) return [];
  return controlPlaneCount === 1 ? ['single'] : ['ha'];
}

function missingOptions(
  { profile = [], loadBalancer, endpoint }: InitOptions,
  controlPlaneCount: number,
): readonly string[] {
  const needsEndpoint = (controlPlaneCount > 1 || isHa(profile)) && loadBalancer !== 'local';

  const missing: string[] = [];
  if (controlPlaneCount === 0) missing.push('--node');
  if (needsEndpoint && endpoint === undefined) missing.push('--endpoint');
  if (controlPlaneCount === 0 && !profile.length) missing.push('--profile');
  return missing;
}

const exampleWith = (profiles: readonly string[]): string =>
  `bootstrap init --profile ${profiles.join()} --endpoint api.example.com --node cp1=10.0.0.11 --node cp2=10.0.0.12 --node cp3=10.0.0.13`;

/** Profiles for several control-plane nodes are `ha` and all that begin with `ha-`. */
const isHa = (profiles: readonly string[]): boolean => profiles.some((name) => /^ha(?:-|$)/.test(name));

/**
 * This machine as a node, with its host name and, like kubeadm, the source address of its default route. Without a
 * default route: the first address that is not loopback.
 * @returns undefined if it has no usable address
 */
async function thisMachine(): Promise<NewNode | undefined> {
  const name = hostname().toLowerCase();
  const address = (await routedAddress()) ?? firstAddress();
  if (address === undefined) return undefined;
  return {
    name,
    addresses: [address],
    source: 'this machine',
    isHere: true,
    lacksKubelet: !existsSync('/usr/bin/kubelet'),
  };
}

/**
 * The source address of the default route. Connecting a UDP socket sends nothing; it only makes the kernel choose that address.
 * The target is arbitrary: the discard port of an address that is reserved for documentation (TEST-NET-1).
 */
function routedAddress(): Promise<string | undefined> {
  return new Promise((resolve) => {
    const socket = createSocket('udp4');
    const done = (address?: string) => {
      socket.close();
      const isUsable = address && !address.startsWith('127.') && address !== '0.0.0.0';
      resolve(isUsable ? address : undefined);
    };
    socket.once('error', () => done());
    socket.connect(9, '192.0.2.1', () => done(socket.address().address));
  });
}

function firstAddress(): string | undefined {
  const all = Object.values(networkInterfaces()).flatMap((list) => list ?? []);
  const external = all.filter(({ internal }) => !internal);
  const ipv4 = external.find(({ family }) => family === 'IPv4');
  const notLinkLocal = external.find(({ address }) => !address.startsWith('fe80'));
  return (ipv4 ?? notLinkLocal)?.address;
}
