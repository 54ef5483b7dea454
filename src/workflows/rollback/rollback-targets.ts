import { existsSync, mkdirSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import type { Workspace } from '../../directory/workspace.ts';
import { removeFiles, writeFileAtomic } from '../../util/atomic-file.ts';
import { below, isMap, parseJson } from '../../util/json.ts';
import type { RollbackTarget } from '../apply/rollback/earlier-revisions.ts';

type Directory = Pick<Workspace, 'dir'>;

/** The file that records the target revisions during a rollback, so that a resumed run does not step back a second time. */
const targetsFile = ({ dir }: Directory) => join(dir, 'nodes', '.rollback.json');

/** The targets of an interrupted rollback by node name; empty if there was none. */
export function readTargets(workspace: Directory): ReadonlyMap<string, RollbackTarget> {
  if (!existsSync(targetsFile(workspace))) return new Map();
  const saved = parseJson(readFileSync(targetsFile(workspace), 'utf8'));
  if (!isMap(saved)) return new Map();

  return new Map(
    Object.entries(saved).map(([node, target]) => [
      node,
      { revision: Number(below(target, 'revision')), newest: Number(below(target, 'newest')) },
    ]),
  );
}

export async function saveTargets(workspace: Directory, targets: ReadonlyMap<string, RollbackTarget>): Promise<void> {
  mkdirSync(dirname(targetsFile(workspace)), { recursive: true, mode: 0o700 });
  await writeFileAtomic(targetsFile(workspace), `${JSON.stringify(Object.fromEntries(targets))}\n`, 0o644);
}

export const forgetTargets = (workspace: Directory): Promise<void> => removeFiles([targetsFile(workspace)]);
