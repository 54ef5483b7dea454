import { describe, expect, test, vi } from 'vitest';
import { objectsAlone } from '../../../src/cli/rollout/apply-objects.ts';
import { editTasks, insertAfter, removeTask, replaceTask } from '../../../src/workflows/apply/edit-tasks.ts';
import { installAddons } from '../../../src/workflows/apply/finish/addons.ts';
import { installCilium, installOnlyCilium } from '../../../src/workflows/apply/objects/workloads/cilium.ts';
import { APPLY } from '../../../src/workflows/apply/phases.ts';
import { alwaysRun, defineApiTask } from '../../../src/workflows/apply/task.ts';
import { deployment } from '../../support/charts.ts';
import { hasChartTools, realApi } from '../../support/real-api.ts';

// @module-tag slow: 15 s
describe.runIf(hasChartTools())('with the real API server and Helm', { timeout: 300_000 }, () => {
  const { dir, chart, setSpec, get } = realApi();
  const apply = (tasks: typeof APPLY) => objectsAlone({ dir, yes: true, quiet: true } as never, tasks);
  const recovery = editTasks(APPLY, removeTask(installAddons), replaceTask(installCilium, installOnlyCilium));

  test('a recovery continues although the chart of Cilium is invalid', async () => {
    const cilium = await chart('cilium', '1.19.4', { 'templates/all.yaml': '{{ fail "a wrong value" }}' });
    setSpec({ networking: { plugin: 'cilium', cilium: { chart: cilium.chart, version: cilium.version } } });
    await expect(apply(APPLY)).rejects.toThrow('a wrong value');
    const later = vi.fn(async () => {});
    await apply(
      editTasks(
        recovery,
        insertAfter(
          installOnlyCilium,
          defineApiTask(() => ({ when: alwaysRun, run: later })),
        ),
      ),
    );
    expect(later).toHaveBeenCalled();
  });

  test('the task of a recovery installs Cilium although another chart is invalid', async () => {
    const cilium = await chart('cilium', '1.19.5', { 'templates/all.yaml': deployment('cilium', 'cilium') });
    setSpec({
      networking: { plugin: 'cilium', cilium: { chart: cilium.chart, version: cilium.version } },
      charts: [await chart('web', '1.0.0', { 'templates/all.yaml': '{{ fail "a wrong value" }}' })],
    });
    await expect(apply(APPLY)).rejects.toThrow('a wrong value');
    await apply(recovery);
    expect(await get('/apis/apps/v1/namespaces/kube-system/deployments/cilium')).toBeDefined();
  });
});
