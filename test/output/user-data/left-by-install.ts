import { expect } from 'vitest';
import { makeNodeFiles, type NodeFile, type NodeFiles } from '../../../src/node-files/node-files.ts';
import type { Secrets, UserDataMachine } from '../../../src/output/user-data/seal.ts';
import { bootFiles, machineOf, scratchBoot } from '../../support/user-data-machine.ts';

type Tree = Readonly<Record<string, string>>;

const META = '/var/lib/bootstrap/revisions/1/meta';

/** The files that templates/user-data/install.sh creates on a machine in the format of `treeOf`, without the time. */
export function leftByInstall(machine: UserDataMachine, secrets: Secrets = { kind: 'inline' }): Tree {
  const boot = scratchBoot();
  try {
    boot.deliver(bootFiles(machine, secrets));
    expect(boot.run()).toMatchObject({ status: 0 });
    const { [META]: meta, ...tree } = boot.tree();
    return meta === undefined ? tree : { ...tree, [META]: meta.replace(/\t[^\t]*Z\t/, '\t-\t') };
  } finally {
    boot.remove();
  }
}

/** A tree without these paths and everything below them. */
export function without(tree: Tree, ...paths: readonly string[]): Tree {
  return Object.fromEntries(
    Object.entries(tree).filter(([path]) => !paths.some((each) => path === each || path.startsWith(`${each}/`))),
  );
}

/** Binary content, and characters with a special meaning in URLs, JSON or a shell. */
const USERS: readonly Partial<NodeFile>[] = [
  { path: '/etc/kubernetes/extra/blob', content: Buffer.from(Array.from({ length: 512 }, (_, i) => i % 256)) },
  {
    path: '/etc/kubernetes/extra/text "a b"',
    content: Buffer.from('#!?&+%25%zz "\'`{}[]<>|\\^~;,:@=$(é)\t\u{1F680}\r\n\n'),
    mode: 0o640,
    owner: 'daemon:daemon',
  },
  { path: '/etc/kubernetes/extra/empty', content: Buffer.alloc(0), mode: 0o444 },
  { path: '/etc/systemd/system/kubelet.service.d/10-users.conf', content: Buffer.from('[Service]\nNice=-5\n') },
];

/** The same bundle with unusual files of the user. */
function withUsers(fileSet: NodeFiles): NodeFiles {
  const common = { mode: 0o644, owner: 'root:root', sensitive: false, effect: { kind: 'none' } } as const;
  const files = USERS.map((file) => ({ path: '', content: Buffer.alloc(0), ...common, ...file }));
  return makeNodeFiles(fileSet.node, fileSet.directories, [...fileSet.files, ...files]);
}

/** All secret texts in a bundle, except for those that are also in public files. */
export function secretsIn({ files }: NodeFiles): readonly string[] {
  const open = files
    .filter(({ sensitive }) => !sensitive)
    .map(({ content }) => content.toString())
    .join('\n');
  const lines = files.filter(({ sensitive }) => sensitive).flatMap(({ content }) => content.toString().split('\n'));
  return lines.filter((line) => line.length > 60 && !open.includes(line));
}

/** The first machine of a cluster, with unusual files. */
export function cp1([fileSet]: readonly NodeFiles[]): UserDataMachine {
  if (!fileSet) throw new Error('no node was rendered');
  return machineOf(withUsers(fileSet));
}
