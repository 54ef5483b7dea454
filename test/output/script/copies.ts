import { cpSync, existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, vi } from 'vitest';
import { workspaceFor } from '../../../src/cli/workspace.ts';
import { checkCopy } from '../../../src/output/script/workflow/check-copy.ts';
import type { InstalledFiles } from '../../../src/output/script/workflow/reports.ts';
import { sourceOnDisk } from '../../../src/output/script/workflow/source.ts';
import { rejectStaleFiles } from '../../../src/output/script/workflow/stale-files.ts';
import { certificatesIn } from '../../../src/pki/x509/certificate.ts';
import { ADMIN_KUBECONFIG } from '../../../src/render/node-files.ts';
import { readSettings } from '../../../src/rules/settings.ts';
import { BootstrapError } from '../../../src/util/errors.ts';
import { bootstrapHere, emptyDir, filesOf } from '../../support/cli.ts';
import { offlineCluster } from '../../support/offline-cluster.ts';
import { printed } from '../../support/printed.ts';

/** Ann's directory, and a copy of it. */
export async function copies(more: object = {}, init = 'init') {
  const { dir: ann } = await offlineCluster(more);
  const start = Date.now();
  const onDay = (days: number) => vi.useFakeTimers({ toFake: ['Date'], now: start + days * 864e5 });
  const run = async (dir: string, command: string) =>
    expect(await bootstrapHere(dir, ...command.split(' '))).toMatchObject({ status: 0 });

  await run(ann, init);
  const job = emptyDir();
  cpSync(ann, job, { recursive: true });
  return { ann, job, onDay, run };
}

/** The report of a node if it has the files of this directory, copied without a delivery script. */
export function reportOf(dir: string, node = 'cp1'): string {
  const root = join(dir, 'nodes', node);
  const files = filesOf(root).map((path) => `file ${readFileSync(join(root, path), 'base64')} /${path}`);
  const kubeconfig = join(root, 'etc/kubernetes/admin.conf');
  const admin = existsSync(kubeconfig) ? /client-certificate-data: (\S+)/.exec(readFileSync(kubeconfig, 'utf8')) : null;
  return [...files, `admin ${admin?.[1] ?? ''}`, `end ${node} 0`].join('\n');
}

/** @param text lines `file BASE64 PATH`, `admin BASE64`, `clock SECONDS`, `disks JSON` and `pod UID`, and after those of each node `end NODE 0` */
export function reportsIn(text: string): ReadonlyMap<string, InstalledFiles> {
  const ofNodes = [...text.matchAll(/(.*?)^end (\S+) 0/gms)].map(([, lines = '', node = '']) => {
    const valuesOf = (kind: string) => [...lines.matchAll(new RegExp(`^${kind} (\\S*) ?(.*)`, 'gm'))];
    const files = new Map(valuesOf('file').map(([, data = '', path]) => [path, Buffer.from(data, 'base64')]));
    files.set(ADMIN_KUBECONFIG, Buffer.from(valuesOf('admin')[0]?.[1] ?? '', 'base64'));
    const report: InstalledFiles = {
      settings: readSettings((path) => files.get(path)),
      certificatesIn: (path) => certificatesIn(String(files.get(path) ?? '')),
      clock: Number(valuesOf('clock')[0]?.[1]) * 1000 || Date.now(),
      disks: JSON.parse(valuesOf('disks')[0]?.[1] ?? '{}'),
      pods: valuesOf('pod').map(([, uid = '']) => uid),
    };
    return [node, report] as const;
  });
  return new Map(ofNodes);
}

/** @param node several names are separated by spaces */
export async function verdict(dir: string, reports: string, node = 'cp1', from = 'nodes'): Promise<string> {
  const workspace = workspaceFor({ dir });
  const source = sourceOnDisk(workspace, join(dir, from));
  const request = { workspace, source, kubeconfig: join(dir, 'super-admin.conf'), chosen: node.split(' ') };
  try {
    rejectStaleFiles(workspace, source, request.chosen);
    await checkCopy({ warn() {}, note() {} } as never, { ...request, reports: reportsIn(reports) });
    return 'accepted';
  } catch (error) {
    if (!(error instanceof BootstrapError) || error.code !== 'refused') throw error;
    return printed(`${error.message} ${error.hint}`);
  }
}
