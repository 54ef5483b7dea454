/** The steps in which something goes wrong, and the recovery from them. Part of the model test: see README.md. */

import type { Ran } from '../support/cli.ts';
import { AUTHENTICATION, blocksIn, publishCas } from './api.ts';
import { deliverFiles, deliverOverSsh, rotationIn } from './deliveries.ts';
import { type Copy, readIn, restore } from './directories.ts';
import { removedCasIn, Violation } from './invariants.ts';
import type { Api, Machine } from './machines.ts';
import { correctClocks, errorIn, run, type Team } from './team.ts';
import { runTimers } from './timers.ts';
import { persist } from './user.ts';

// The cluster goes back in time, while the cluster directory does not.

/** The disks of all machines and the etcd data, at one time. */
export interface Snapshot {
  readonly machines: ReadonlyMap<string, Machine>;
  readonly api: Api | undefined;
}

export const takeSnapshot = ({ machines, api }: Team): Snapshot => structuredClone({ machines, api });

function putBack(team: Team, { machines, api }: Snapshot, what: { node?: string; hasEtcd: boolean }): void {
  const machine = team.machines.get(what.node ?? '');
  machine?.clear();
  for (const [path, text] of machines.get(what.node ?? '') ?? []) machine?.set(path, text);

  if (team.api && what.hasEtcd) Object.assign(team.api, api);
  publishCas(team);
  team.deliveredJournal = undefined;
}

/** With the etcd data, the record is lost that rejects an outdated copy. So the user takes the sources that were used last. */
function takeNewest(team: Team, copy: Copy): void {
  if (team.newest) restore(copy, team.newest);
  team.story.push(`${copy.name}: copies cluster.yaml and pki/ from the copy that was used last`);
}

/** The etcd data is restored with any tool, and the user applies the API objects, as the manual says. */
export function restoreSnapshot(team: Team, copy: Copy, snapshot: Snapshot): Promise<Ran | undefined> {
  team.story.push('the etcd snapshot is restored');
  putBack(team, snapshot, { hasEtcd: true });
  takeNewest(team, copy);
  return applyObjects(team, copy);
}

/** Only then must the copy know which CAs are removed. A rotation removes its own CA before it finishes. */
function isUpToDate(team: Team, copy: Copy): boolean {
  const cas = ['ca', 'etcd/ca', 'front-proxy-ca'].map((name) => readIn(copy, `pki/${name}.crt`));
  const hasAllGenerations = readIn(copy, 'pki/generations')?.startsWith(
    team.newest?.files.get('pki/generations')?.text ?? '',
  );
  return Boolean(hasAllGenerations) && !rotationIn(copy) && !removedCasIn(team.history, cas.join('')).length;
}

async function applyObjects(team: Team, copy: Copy): Promise<Ran | undefined> {
  const { api, history, caOfUser } = team;
  if (!api) return undefined;

  const published = () => Object.values(api.authentication).flatMap(blocksIn);
  const hadCaOfUser = published().includes(caOfUser);
  const ran = await run(team, copy, 'apply --objects --yes --timeout 0s');
  if (hadCaOfUser && !published().includes(caOfUser))
    throw new Violation('the CAs of users stay', `${AUTHENTICATION} has lost one`);
  // without a record of a CA, the command tells the user to delete the ConfigMap
  if (ran.status || !isUpToDate(team, copy) || ran.stderr.includes(`delete configmap ${AUTHENTICATION}`)) return ran;

  const [back] = removedCasIn(history, published().join(''));
  if (back) throw new Violation('removed trust stays removed', `${AUTHENTICATION} has ${back} again`);
  return ran;
}

interface Reversion {
  readonly node: string;
  readonly snapshot: Snapshot;
  readonly repair: 'ssh' | 'script';
}

/** A machine returns to its snapshot. The user notices that, and delivers the files. */
export async function revertMachine(team: Team, copy: Copy, { node, snapshot, repair }: Reversion): Promise<undefined> {
  const deliver = () =>
    persist(team, copy, () => (repair === 'ssh' ? deliverOverSsh(team, copy, 'apply') : deliverFiles(team, copy)), 3);
  const before = takeSnapshot(team);
  const what = { node, hasEtcd: node === 'cp1' && !team.machines.has('cp2') };

  correctClocks(team);
  team.story.push(`${node} is reverted to its snapshot`);
  putBack(team, snapshot, what);
  if (what.hasEtcd) takeNewest(team, copy);
  runTimers(team);
  await expectReport(team, copy, node);

  team.reverted = node;
  const ran = await deliver();
  team.reverted = undefined;
  if (!ran.status) return void (await applyObjects(team, copy));

  // the directory may be outdated or damaged
  team.story.push(`${node} gets its previous state back, for comparison`);
  putBack(team, before, what);
  if (!(await deliver()).status) throw new Violation('the advice repairs a reverted machine', errorIn(ran));
}

async function expectReport(team: Team, copy: Copy, node: string): Promise<void> {
  const bundles = [...(team.machines.get(node) ?? [])].filter(([path]) => /^\/etc\/.*ca-bundle\.crt$/.test(path));
  const [removed] = removedCasIn(team.history, bundles.map(([, text]) => text).join(''));
  if (!removed || !isUpToDate(team, copy)) return;

  const { status } = await run(team, copy, `certs check --live --node ${node}`);
  if (!status) throw new Violation('a removed CA is reported', `${node} trusts ${removed}`);
}
