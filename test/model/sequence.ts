/** Generates the random sequence of steps for a seed. Part of the model test: see README.md. */

import { seededRandom } from '../support/random.ts';
import { HARMS } from './directories.ts';
import type { Purpose } from './invariants.ts';
import type { Setup } from './team.ts';

type Action =
  | { readonly kind: 'pull' | 'push' | 'git restore' | 'back up' | 'restore backup' }
  | { readonly kind: 'local'; readonly command: string; readonly killAt: number | undefined }
  | { readonly kind: 'ssh'; readonly command: string; readonly stopsAfter: number | undefined }
  | { readonly kind: 'script'; readonly stopsAfter: number | undefined }
  | { readonly kind: 'job'; readonly command: string; readonly thenRunsScript: boolean }
  | {
      readonly kind: 'phase';
      readonly rollsBack: boolean;
      readonly killAt: number | undefined;
      readonly stopsAfter: number | undefined;
    }
  /** `place` is from 0 to 1, and selects among the nodes or files that exist then. */
  | { readonly kind: 'replace'; readonly place: number }
  | { readonly kind: 'injure'; readonly harm: keyof typeof HARMS; readonly among: RegExp; readonly place: number }
  | { readonly kind: 'months'; readonly count: number }
  /** Without `place`, the clock of the workstations. */
  | { readonly kind: 'clock'; readonly hours: number; readonly place: number | undefined }
  | { readonly kind: 'correct clocks' | 'snapshot' | 'restore snapshot' }
  | { readonly kind: 'revert'; readonly place: number; readonly repair: 'ssh' | 'script' };

type Person = 'ann' | 'bob';

export type Step = Action & {
  readonly who: Person;
  /** Whether the user follows the advice of an error, and tries again. */
  readonly persists: boolean;
};

export interface Sequence {
  readonly setup: Setup;
  readonly installation: 'ssh' | 'script';
  /** What the team rotates. */
  readonly subjects: readonly Purpose[];
  readonly steps: readonly Step[];
  /** Who finishes a rotation at the end. */
  readonly finisher: Person;
  /** The steps of that person after the rotation. */
  readonly afterwards: readonly Step[];
}

const SUBJECTS: readonly (readonly Purpose[])[] = [
  ['kubernetes', 'etcd', 'front-proxy'],
  ['kubernetes', 'etcd', 'front-proxy'],
  ['kubernetes'],
  ['etcd'],
  ['service-account'],
  ['service-account'],
  ['service-account'],
];

const LENGTH = 9;

/** The steps depend only on the seed, not on their results, so that any of them can be left out. */
export function sequenceOf(seed: number): Sequence {
  // the first numbers of neighbouring seeds are similar
  const random = seededRandom(Math.imul(seed, 0x9e3779b1));
  const chance = (probability: number) => random() < probability;
  const any = <T>(choices: readonly T[]): T => choices[Math.floor(random() * choices.length)] as T;

  const setup: Setup = { controlPlaneNodes: chance(0.2) ? 3 : 1, isEncrypted: chance(0.4), hasApi: chance(0.6) };
  const subjects = any(SUBJECTS);
  const [oldKeys, rotatedFiles] = subjects.includes('service-account')
    ? [/^pki\/sa\.key/, /\/sa\.(key|pub)/]
    : [/^pki\/(etcd\/)?ca\.(crt|key)/, /ca\.(crt|key)/];

  // most commands change few files, but some a hundred
  const killAt = (probability: number) => (chance(probability) ? 1 + Math.floor(random() ** 3 * 60) : undefined);
  const stopsAfter = () => (chance(0.25) ? 1 : undefined);
  const local = (command: string): Action => ({ kind: 'local', command, killAt: killAt(0.25) });
  const phase = (rollsBack = false): Action => ({
    kind: 'phase',
    rollsBack,
    killAt: killAt(0.15),
    stopsAfter: chance(0.15) ? 0 : stopsAfter(),
  });
  const ssh = (command: string): Action => ({ kind: 'ssh', command, stopsAfter: stopsAfter() });
  const script = (): Action => ({ kind: 'script', stopsAfter: stopsAfter() });
  const delivery = () => (chance(0.5) ? script() : ssh('apply'));
  const injury = (): Action => ({
    kind: 'injure',
    harm: any([...Object.keys(HARMS), 'delete'] as (keyof typeof HARMS)[]),
    among: any([
      oldKeys,
      oldKeys,
      rotatedFiles,
      rotatedFiles,
      /^pki\/(rotation\.json|generations)$/,
      /^pki\/.*\.(crt|key|pub)/,
    ]),
    place: random(),
  });
  const job = (): Action => {
    const [command, thenRunsScript] = any([
      ['apply', false],
      ['apply --frozen', false],
      ['certs renew --apply', false],
      ['render', true],
      ['certs renew', true],
    ] as const);
    return { kind: 'job', command, thenRunsScript };
  };

  /** What one person does in one go, with its weight. */
  const habits: readonly (readonly [number, () => readonly Action[]])[] = [
    [6, () => [phase()]],
    [2, () => [phase(), { kind: 'push' }]],
    [2, () => [phase(true)]],
    [2, () => [local('certs renew'), delivery()]],
    [1, () => [ssh('certs renew --apply')]],
    [1, () => [local(any(['certs renew', 'render']))]],
    [5, () => [delivery()]],
    [2, () => [job()]],
    [1, () => [{ kind: 'replace', place: random() }]],
    [3, () => [injury()]],
    [1, () => [injury(), local('render'), delivery()]],
    [2, () => [{ kind: 'push' }]],
    [2, () => [{ kind: 'pull' }]],
    [1, () => [{ kind: 'back up' }]],
    [1, () => [{ kind: 'restore backup' }]],
    [setup.isEncrypted ? 2 : 0, () => [{ kind: 'git restore' }]],
    [1, () => [local(setup.isEncrypted ? 'pki decrypt' : 'pki encrypt')]],
    [
      setup.isEncrypted ? 1 : 0,
      () => [local('pki decrypt'), chance(0.5) ? local('pki encrypt') : { kind: 'git restore' }],
    ],
    [2, () => [{ kind: 'months', count: any([2, 6, 11, 13]) }]],
  ];
  const weighted = habits.flatMap(([weight, habit]) => Array.from({ length: weight }, () => habit));

  // most sequences begin in the middle of a rotation
  const steps: Step[] = [];
  const delivered = { kind: 'phase', rollsBack: false, killAt: undefined, stopsAfter: undefined } as const;
  for (let phases = any([0, 0, 1, 1, 2, 2]); phases > 0; phases--) {
    steps.push({ ...delivered, who: 'ann', persists: true });
    if (chance(0.4))
      steps.push({ kind: 'push', who: 'ann', persists: false }, { kind: 'pull', who: 'bob', persists: false });
  }
  if (chance(0.25)) steps.push({ ...injury(), who: 'ann', persists: false });
  while (steps.length < LENGTH) {
    const who = chance(0.6) ? 'ann' : 'bob';
    steps.push(...any(weighted)().map((action) => ({ ...action, who, persists: chance(0.6) }) as const));
  }

  const installation = any(['ssh', 'ssh', 'script'] as const);
  const finisher = any(['ann', 'ann', 'bob'] as const);

  // these are drawn last, so that a seed keeps the steps with which it has once found a fault
  const insert = (...actions: readonly Action[]) => {
    const who = chance(0.6) ? 'ann' : 'bob';
    const added = actions.map((action) => ({ ...action, who, persists: false }) as const);
    steps.splice(Math.floor(random() * (steps.length + 1)), 0, ...added);
  };
  const jump = (): Action =>
    chance(0.6)
      ? { kind: 'clock', hours: any([2, 2, -2]), place: undefined }
      : { kind: 'clock', hours: any([2, -2, 400 * 24, -400 * 24]), place: random() };
  const revert = (): Action => ({ kind: 'revert', place: random(), repair: chance(0.5) ? 'ssh' : 'script' });
  const restore: Action = { kind: 'restore snapshot' };

  if (chance(0.5))
    insert(jump(), ...(chance(0.7) ? [local('certs renew'), delivery()] : [phase()]), { kind: 'correct clocks' });
  if (chance(0.3)) insert({ kind: 'snapshot' });
  if (chance(0.2)) insert(restore);
  if (chance(0.2)) insert(revert());
  const last = chance(0.7) ? [chance(0.5) ? restore : revert()] : [];
  const afterwards = last.map((action) => ({ ...action, who: finisher, persists: true }));
  const extendsOnNodes = chance(0.3);
  if (extendsOnNodes) insert({ kind: 'months', count: any([12, 13]) });
  return { setup: { ...setup, extendsOnNodes }, subjects, steps, installation, finisher, afterwards };
}

/** The same steps for a team that encrypts its keys with git-crypt instead of age. */
export function withGitCrypt(sequence: Sequence, gitCrypt: NonNullable<Setup['gitCrypt']>): Sequence {
  const steps = sequence.steps.filter((step) => !(step.kind === 'local' && step.command.startsWith('pki ')));
  return { ...sequence, setup: { ...sequence.setup, isEncrypted: false, gitCrypt }, steps };
}
