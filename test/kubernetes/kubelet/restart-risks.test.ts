import { expect, test } from 'vitest';
import { describeRestartRisks } from '../../../src/kubernetes/kubelet/restart-risks.ts';
import type { JsonMap } from '../../../src/util/json.ts';

const reserving = (cpu: string, cpuManagerPolicy = 'static') => ({ cpuManagerPolicy, kubeReserved: { cpu } });
const allowing = (...allowedUnsafeSysctls: readonly string[]) => ({ allowedUnsafeSysctls });
const aligning = (topologyManagerPolicy: string, topologyManagerScope = 'container') => ({
  topologyManagerPolicy,
  topologyManagerScope,
});

function risksOf(now: JsonMap, kubelet: JsonMap, flags: Record<string, string[]> = {}) {
  const wanted = { kubelet, kubeletFlags: new Map(Object.entries(flags)) };
  return describeRestartRisks(
    ['w1', 'w2', 'w3'].map((node) => ({ node, now: { kubelet: now }, wanted, isChosen: node !== 'w3' })),
  );
}

test.each<[JsonMap, JsonMap, string]>([
  [reserving('500m'), reserving('1001m'), 'the number of reserved CPUs changes from 1 to 2'],
  [
    allowing('net.core.somaxconn', 'kernel.msgmax'),
    allowing('kernel.msg*'),
    'allowedUnsafeSysctls loses net.core.somaxconn,',
  ],
  [allowing('net.*'), allowing('net.core.*'), 'allowedUnsafeSysctls loses net.*'],
  [{}, aligning('restricted'), 'the stricter topology manager'],
  [aligning('restricted'), aligning('single-numa-node'), 'the stricter topology manager'],
  [aligning('restricted'), aligning('restricted', 'pod'), 'the stricter topology manager'],
])('the change from %j to %j gets one warning', (now, wanted, text) => {
  expect(risksOf(now, wanted)).toEqual([expect.stringContaining(`w1 and w2: ${text}`)]);
});

test.each<[JsonMap, JsonMap]>([
  [reserving('500m'), reserving('1')],
  [reserving('2'), reserving('1')],
  [reserving('1', 'none'), reserving('2', 'none')],
  [allowing('net.core.*'), allowing('net.*')],
  [allowing('net.core.somaxconn'), allowing('net/core/somaxconn')],
  [allowing('net.ipv4.tcp_rmem'), {}],
  [{}, aligning('best-effort', 'pod')],
  [aligning('single-numa-node'), aligning('restricted')],
])('the change from %j to %j gets no warning', (now, wanted) => expect(risksOf(now, wanted)).toEqual([]));

test('sysctls can move to flags, or to a directory of drop-ins', () => {
  const now = allowing('net.*', 'kernel.sem', 'kernel.msgmax');
  expect(risksOf(now, {}, { 'allowed-unsafe-sysctls': ['net.*,kernel.sem', 'kernel.msgmax'] })).toEqual([]);
  expect(risksOf(now, {}, { 'config-dir': ['/etc/kubelet.d'] })).toEqual([]);
});
