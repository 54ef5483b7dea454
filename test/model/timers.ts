/** The timers with which nodes extend their certificates. Part of the model test: see README.md. */

import { X509Certificate } from 'node:crypto';
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { runExtension } from '../support/extension.ts';
import { pemFilesOf, Violation } from './invariants.ts';
import { EXTENDED, type Machine, STATE, timeOn } from './machines.ts';
import { passTime, type Team } from './team.ts';

// The timers of spec.pki.extendOnNodes, with the real script.

const SERVICE = '/etc/systemd/system/bootstrap-extend.service';
const DAY = 86_400_000;

const parsed = new Map<string, X509Certificate>();

function leavesOf(machine: Machine): ReadonlyMap<string, X509Certificate> {
  const files = [...pemFilesOf(machine)].filter(([path]) => /(?<!ca|bundle)\.crt$/.test(path));
  for (const [, text] of files) if (!parsed.has(text)) parsed.set(text, new X509Certificate(text));
  return new Map(files.map(([path, text]) => [path, parsed.get(text) as X509Certificate]));
}

const endOf = ({ validTo }: X509Certificate): number => Date.parse(validTo);

const withTimer = ({ machines }: Team) => [...machines].filter(([, machine]) => machine.has(SERVICE));

/** @throws Violation */
function expectValid(team: Team): void {
  for (const [node, machine] of withTimer(team))
    for (const [path, leaf] of leavesOf(machine))
      if (endOf(leaf) <= timeOn(team, node))
        throw new Violation(
          'a node that extends its certificates never expires',
          `${node}:${path} has ended at ${leaf.validTo}`,
        );
}

/** Runs the script on each node with a certificate that is close to its end. */
export function runTimers(team: Team): void {
  for (const [node, machine] of withTimer(team)) {
    const before = leavesOf(machine);
    const now = timeOn(team, node);
    if ([...before.values()].every((leaf) => endOf(leaf) - now > 15 * DAY)) continue;

    team.story.push(`${node} extends its certificates${runScript(team, machine, now)}`);
    for (const [path, leaf] of leavesOf(machine)) {
      const old = before.get(path) ?? leaf;
      const isSame = leaf.publicKey.equals(old.publicKey) && leaf.subjectAltName === old.subjectAltName;
      if (isSame && leaf.validFrom === old.validFrom && endOf(leaf) >= endOf(old)) continue;
      throw new Violation('an extension only moves the end', `${node}:${path}`);
    }
  }
  expectValid(team);
}

/** @returns its error, for the story */
function runScript(team: Team, machine: Machine, now: number): string {
  const root = mkdtempSync(join(team.root, 'machine-'));
  const paths = [
    EXTENDED,
    `${STATE}/revisions/1/index`,
    SERVICE,
    ...[...machine.keys()].filter((path) => path.startsWith('/etc/kubernetes/')),
  ];
  for (const path of paths.filter((each) => machine.has(each))) {
    mkdirSync(dirname(root + path), { recursive: true });
    writeFileSync(root + path, machine.get(path) ?? '');
  }

  const { status, stderr } = runExtension(root, (now - Date.now()) / DAY);
  for (const path of paths) if (existsSync(root + path)) machine.set(path, readFileSync(root + path, 'utf8'));
  rmSync(root, { recursive: true });
  return status ? `   # ${stderr.trim()}` : '';
}

/** Days pass without a command. */
export function passDays(team: Team, days: number): void {
  for (let day = 0; day < days; day += 10) {
    passTime(10 * DAY);
    expectValid(team);
    runTimers(team);
  }
}
