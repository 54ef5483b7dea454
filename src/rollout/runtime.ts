import type { ManagedNode } from '../health/connect/managed-node.ts';
import { imagesIn, readManifest, registryOf } from '../kubernetes/api/manifest.ts';
import type { NodeAgent } from '../machines/agent.ts';
import { runtimeWords } from '../machines/runtime-pods.ts';
import { blame, type FailedCheck } from '../util/failed-check.ts';
import type { Problem } from '../util/problem.ts';
import type { CheckResult } from '../util/wait.ts';
import type { OnEvent } from './events.ts';
import { restartsRuntime, startingPods } from './plan/has-changes.ts';
import type { RevisionStep } from './step.ts';

/**
 * Checks that the container runtime of a node can pull images and start pods, and interprets the errors of crictl and
 * of registries.
 */

type NodeWithPlan = Pick<RevisionStep, 'node' | 'plan'>;

/** Whether containerd gets new settings. The plan does not list those that an interrupted run has installed. */
export const changesRuntime = ({ node: { fileSet }, plan }: NodeWithPlan): boolean =>
  restartsRuntime(plan) ||
  (plan.unfinished !== undefined && fileSet.files.some(({ effect }) => effect.kind === 'runtime'));

const IS_DENIED = /unauthorized|denied|forbidden|authenticat|authoriz|no basic auth/i;
/** The registry was not reached. That includes a denial by a proxy, and an unreachable token server. */
const NO_CONNECTION = /failed to do request|dial tcp|x509: |": (?:Forbidden|Proxy Authentication Required)/;

/** Whether the registry itself has denied a pull. The kubelet may have its own credentials for it; crictl has none. */
export function needsCredentials(error: string): boolean {
  // image names and URLs can contain the same words, like aws-iam-authenticator
  const withoutNames = error.replace(/\S*\/\S*/g, '');
  return IS_DENIED.test(withoutNames) && !NO_CONNECTION.test(error);
}

/** The images of pods that will start. */
export function startingImages({ node: { fileSet }, plan }: NodeWithPlan): readonly string[] {
  const starting = new Set(startingPods(plan));
  const manifests = fileSet.files.filter(({ effect }) => effect.kind === 'manifest' && starting.has(effect.pod));
  return [...new Set(manifests.flatMap(({ content }) => imagesIn(readManifest(content))))];
}

/**
 * Whether containerd works with its new settings, and has the images of the pods that will start. A problem is final instead of
 * pending, because repeating a rejected login can lock a registry account.
 */
export async function checkRuntime(onEvent: OnEvent, changing: NodeWithPlan): Promise<CheckResult<FailedCheck>> {
  const { name, agent, node } = changing.node;
  const lines = await agent.checkRuntime(node.kubelet.criSocket);
  const { problems, unchecked } = runtimeFindings(lines);
  // the later problems usually follow from the first
  const [problem] = problems;
  if (problem) return { kind: 'failed', pending: blame('containerd', problem) };
  if (unchecked.length) onEvent({ kind: 'unchecked', node: name, what: unchecked });

  const { missing } = await agent.pull(startingImages(changing), node.kubelet.criSocket);
  for (const [image, why] of missing) {
    if (!needsCredentials(why)) return { kind: 'failed', pending: blame('containerd', `cannot pull ${image}: ${why}`) };
  }
  return { kind: 'good' };
}

/** An error of the container runtime, rather than one of crictl or of our script. */
const IS_FROM_RUNTIME = /rpc error|sandbox/i;

interface StartFailure extends Problem {
  /** Set if the cause is that this image cannot be pulled. */
  readonly image?: string | undefined;
  /** The check itself has failed. */
  readonly isUnknown?: boolean;
}

/** The errors of containerd that also hit pods in the network of the host. */
const HITS_ALL_SANDBOXES = /failed to get sandbox image|sandbox.*failed to (?:pull image|start shim)/;

/**
 * Why a node cannot start a pod with these images, which it pulls.
 * @param testPodError why the pod of the smoke test did not start there. It is the only evidence if crictl is missing or fails
 */
export async function findStartProblem(
  { agent, node: { kubelet } }: ManagedNode,
  images: readonly string[],
  testPodError = '',
): Promise<StartFailure | undefined> {
  if (images.length) {
    const { missing } = await agent.pull(images, kubelet.criSocket);
    for (const [image, why] of missing)
      if (!needsCredentials(why)) return { image, message: `${image} is missing and cannot be pulled: ${why}` };
  }

  const lines = await agent.checkRuntime(kubelet.criSocket, 'sandbox');
  const sandboxError = lines('pod')[0]?.[0];
  if (sandboxError && IS_FROM_RUNTIME.test(sandboxError)) return describeSandboxError(sandboxError);
  if (!sandboxError && !lines('unchecked').length) return undefined;

  // crictl is missing or has failed itself, so only the error of the test pod is left as evidence
  if (HITS_ALL_SANDBOXES.test(testPodError)) return describeSandboxError(testPodError);
  return sandboxError ? { message: runtimeWords(sandboxError), isUnknown: true } : undefined;
}

function describeSandboxError(line: string): StartFailure {
  const image = /\bimage \\?"([^"\\]+)/.exec(line)?.[1];
  const cause = image ? `its image ${image} is missing and cannot be pulled: ` : '';
  return { image, message: `the container runtime cannot create a sandbox: ${cause}${runtimeWords(line)}` };
}

/**
 * The problems that the runtime check of a node has found, and what it could not check.
 * @param lines returns the fields of each line of one kind that `do_check_runtime` has printed (templates/node/parts/runtime.sh)
 */
export function runtimeFindings(lines: Awaited<ReturnType<NodeAgent['checkRuntime']>>) {
  const registriesWithLogin = (verdict: string) =>
    lines('login')
      .filter(([, found]) => found === verdict)
      .map(([host = '']) => host);
  const pulls = lines('failed').flatMap(([check, image = '', line]) => {
    // if the registry has accepted the login, a denied pull only shows that the account has no access to the repository of the check
    const isAccepted = check === 'login' && registriesWithLogin('accepted').includes(registryOf(image));
    return pullProblem(isAccepted ? 'connect' : check, image, line) ?? [];
  });

  return {
    problems: [
      ...lines('runtime').map(([line = '']) => `does not respond: ${runtimeWords(line)}`),
      ...registriesWithLogin('rejected').map((host) => `the registry ${host} rejects the login`),
      ...pulls,
      ...lines('pod').map(([line = '']) => `cannot start a pod: ${runtimeWords(line)}`),
    ],
    unchecked: [
      ...lines('unchecked').map(
        () => 'containerd: its settings could not be checked (crictl is not installed on the node)',
      ),
      ...registriesWithLogin('unknown').map(
        (host) =>
          `containerd: the login for ${host} could not be checked (curl is not installed on the node, or cannot log in there)`,
      ),
    ],
  };
}

/** Responses to a pull of a tag that does not exist. Registries that issue tokens deny access to unknown repositories. */
const HAS_RESPONDED = /not found|insufficient_scope|unexpected status.*: 40[034]/i;
/** A token server that rejects a login. */
const REJECTS_LOGIN = /failed to fetch \w+ token.*\b40[013]\b/;
/** The repository of a check if neither the cluster file nor an image on the node names one. An account may have no access to it. */
const GUESSED_REPOSITORY = /^[^/]+\/library\/bootstrap:/;

/**
 * The problem that a failed pull shows; undefined if the failure is expected.
 * @param check `pull` for a real image. `connect` and `login` probe the registry with a tag that does not exist, so they always fail
 * @param line the last line that crictl has printed
 */
export function pullProblem(check = '', image = '', line = ''): string | undefined {
  const registry = `the registry ${registryOf(image)}`;
  const isRejected = REJECTS_LOGIN.test(line) || (line.includes('401 Unauthorized') && !GUESSED_REPOSITORY.test(image));
  if (check === 'login' && isRejected) return `${registry} rejects the login (checked with ${image})`;

  const isExpected = needsCredentials(line) || (check !== 'pull' && HAS_RESPONDED.test(line));
  if (isExpected && !NO_CONNECTION.test(line)) return undefined;

  const attempt = check === 'pull' ? `pull ${image}` : `connect to ${registry}`;
  return `cannot ${attempt}: ${runtimeWords(line)}`;
}
