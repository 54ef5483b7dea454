import { expect, onTestFinished, test, vi } from 'vitest';
import * as findings from '../../../src/health/checks/network/findings.ts';
import * as configMap from '../../../src/health/state/bootstrap-config-map.ts';
import * as connecting from '../../../src/session/connections.ts';
import { awaitClusterReadyForPods } from '../../../src/workflows/apply/verify/pod-network.ts';

const waiting = (reason: string) => ({ name: 'coredns', restartCount: 0, state: { waiting: { reason } } });

test.each([
  ['is still being created', 20, waiting('ContainerCreating')],
  ['lacks its image', 0, waiting('ErrImagePull')],
  ['crashes', 0, { ...waiting('CrashLoopBackOff'), restartCount: 1 }],
])('if CoreDNS %s at first boot, the network is checked after %i s', async (_, seconds, container) => {
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'performance'] });
  onTestFinished(() => void vi.useRealTimers().restoreAllMocks());
  const dnsPods = [{ metadata: { name: 'coredns-1' }, status: { containerStatuses: [container] } }];
  vi.spyOn(connecting, 'readyApi').mockResolvedValue({ list: async () => [] } as never);
  vi.spyOn(configMap, 'annotateRecord').mockResolvedValue(undefined as never);
  vi.spyOn(findings, 'readNetworkInput').mockResolvedValue({ dnsPods } as never);
  const began = performance.now();
  const checkedAfter: number[] = [];
  vi.spyOn(findings, 'observePodNetwork').mockImplementation(async () => {
    checkedAfter.push(Math.round((performance.now() - began) / 1000));
    return { findings: [], unchecked: [] } as never;
  });

  const cluster = { controlPlaneNodes: [{ name: 'cp1' }], workers: [], networking: { plugin: 'flannel' } };
  const input = { config: { cluster }, chosen: new Set(['cp1']), connections: { controlPlane: [], workers: [] } };
  const { signal } = new AbortController();
  const run = { signal, onEvent: () => {}, step: (_title: string, work: () => unknown) => work() };
  const context = { run, plan: { mode: 'first-boot' }, times: { bootSeconds: 900 }, results: {} };
  const task = await awaitClusterReadyForPods(input as never);
  await Promise.all([task?.run?.(context as never), vi.runAllTimersAsync()]);

  expect(checkedAfter).toEqual([seconds]);
});
