import { bootstrap } from './bootstrap.ts';
import { inHost } from './rig.ts';
import { until } from './until.ts';

const MEMBER = '/var/lib/etcd/member';

/** A shell command that overwrites each place of a text in a file. */
export const overwriteText = (file: string, text: string, by: string) =>
  `for at in $(grep -abo '${text}' ${file} | cut -d: -f1); do printf '${by}' | dd of=${file} bs=1 seek=$at conv=notrunc status=none; done`;

/** What power failures and failing disks do. */
const DAMAGES = {
  database: `dd if=/dev/zero of=${MEMBER}/snap/db bs=4k count=2 conv=notrunc status=none`,
  'zeroed log': `for wal in ${MEMBER}/wal/*.wal; do dd if=/dev/zero of=$wal bs=1M count=64 conv=notrunc status=none; done`,
  log: `wal=$(ls ${MEMBER}/wal/*.wal | tail -n 1); ${overwriteText('$wal', '/kube-system/kube-scheduler', 'xxxx')}`,
};

/** The problems that `status` reports as damaged etcd data. */
export async function damagedMembers(): Promise<readonly { node: string; what: string; hint: string }[]> {
  const { problems } = JSON.parse((await bootstrap('status', '-o', 'json')).stdout);
  return problems.filter(({ code }: { code: string }) => code === 'etcd-damaged');
}

/** Damages these members at the same moment, and waits until `status` has found it. @returns its advice */
export async function damage(nodes: readonly string[], kind: keyof typeof DAMAGES = 'database'): Promise<string> {
  for (const node of nodes) await inHost(node, 'kill -STOP $(pidof etcd)');
  for (const node of nodes) await inHost(node, `${DAMAGES[kind]} && kill -KILL $(pidof etcd)`);
  return until('`status` names the damage', async () => {
    const found = await damagedMembers();
    return found.length === nodes.length ? found[0]?.hint : undefined;
  });
}
