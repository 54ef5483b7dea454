import { describe, expect, test } from 'vitest';
import { objectsAlone } from '../../../src/cli/rollout/apply-objects.ts';
import { editTasks, removeTask, replaceTask } from '../../../src/workflows/apply/edit-tasks.ts';
import { installAddons, installCilium, installOnlyCilium } from '../../../src/workflows/apply/finish/addons.ts';
import { APPLY } from '../../../src/workflows/apply/phases.ts';
import { deployment } from '../../support/charts.ts';
import { hasChartTools, realApi } from '../../support/real-api.ts';

// @module-tag slow: 15 s
describe.runIf(hasChartTools())('with the real API server and Helm', { timeout: 300_000 }, () => {
  const { dir, chart, setSpec, get } = realApi();

  test('the task of a recovery installs Cilium although another chart is invalid', async () => {
    const cilium = await chart('cilium', '1.19.5', { 'templates/all.yaml': deployment('cilium', 'cilium') });
    setSpec({
      networking: { plugin: 'cilium', cilium: { chart: cilium.chart, version: cilium.version } },
      charts: [await chart('web', '1.0.0', { 'templates/all.yaml': '{{ fail "a wrong value" }}' })],
    });
    const apply = (tasks: typeof APPLY) => objectsAlone({ dir, yes: true, quiet: true } as never, tasks);
    await expect(apply(APPLY)).rejects.toThrow('a wrong value');
    await apply(editTasks(APPLY, removeTask(installAddons), replaceTask(installCilium, installOnlyCilium)));
    expect(await get('/apis/apps/v1/namespaces/kube-system/deployments/cilium')).toBeDefined();
  });
});
