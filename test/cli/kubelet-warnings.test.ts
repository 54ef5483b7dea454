import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test, vi } from 'vitest';
import { workspaceFor } from '../../src/cli/workspace.ts';
import { sourceOnDisk } from '../../src/output/script/workflow/source.ts';
import { KUBELET_CONFIG } from '../../src/render/layout.ts';
import { reportsIn } from '../output/script/copies.ts';
import { bootstrap, emptyDir } from '../support/cli.ts';
import { checkCopy } from '../support/delivery.ts';
import { withoutProtections } from '../support/without-protections.ts';

test('render and the delivery scripts warn of more reserved CPUs and fewer sysctls, but do not demand `apply`', async () => {
  const dir = emptyDir();
  const write = (cpu: string, ...allowedUnsafeSysctls: readonly string[]) => {
    const kubelet = { config: { cpuManagerPolicy: 'static', kubeReserved: { cpu }, allowedUnsafeSysctls } };
    const spec = {
      kubernetesVersion: 'v1.36.2',
      nodes: [{ name: 'w1', role: 'worker', addresses: ['10.0.0.11'] }],
      kubelet,
    };
    writeFileSync(join(dir, 'cluster.yaml'), JSON.stringify(withoutProtections(spec)));
  };
  write('500m', 'net.core.somaxconn');
  expect(bootstrap(dir, 'init')).toMatchObject({ status: 0 });
  const installed = readFileSync(join(dir, 'nodes/w1', KUBELET_CONFIG), 'base64');

  write('1500m');
  const { status, stdout, stderr } = bootstrap(dir, 'render', '-o', 'json');
  expect(stderr).toMatch(/warning: w1: the number of reserved CPUs.*warning: w1: allowedUnsafeSysctls loses/s);
  expect([status, JSON.parse(stdout).needsApply]).toEqual([0, []]);

  const warn = vi.fn();
  const workspace = workspaceFor({ dir });
  const reports = reportsIn(`file ${installed} ${KUBELET_CONFIG}\npod 0\nend w1 0`);
  await checkCopy({ warn } as never, {
    workspace,
    source: sourceOnDisk(workspace),
    kubeconfig: '',
    chosen: ['w1'],
    reports,
  });
  expect(warn.mock.calls.join()).toMatch(/reserved CPUs.*allowedUnsafeSysctls/);
});
