import { expect, test } from 'vitest';
import { checkKubeProxyConfig } from '../../src/kubernetes/kube-proxy-fields.ts';
import type { JsonMap } from '../../src/util/json.ts';

test.each<[JsonMap, number, string]>([
  [{ nodePortAddresses: ['primary'] }, 36, ''],
  [{ nodePortAddresses: ['10.0.0.1/24', 'fd00::/64'] }, 36, ''],
  [{ nodePortAddresses: ['10.0.0.1'] }, 36, 'is not a subnet'],
  [{ nodePortAddresses: ['localhost'] }, 36, 'is not a subnet'],
  [{ nodePortAddresses: ['primary', '10.0.0.0/24'] }, 36, 'cannot be combined'],
  [{ nodePortAddresses: ['primary', 'localhost', '10.0.0.0/24'] }, 37, ''],
  [{ nodePortAddresses: ['all', 'all'] }, 37, 'is listed twice'],
  [{ mode: 'ipvs', featureGates: { KubeProxyIPVS: false } }, 37, 'needs the feature gate KubeProxyIPVS'],
])('kube-proxy with %j in 1.%i has the error "%s"', (config, minor, words) => {
  const errors = checkKubeProxyConfig(config, minor).filter(({ severity }) => severity === 'error');
  expect(errors.map(({ message }) => message)).toEqual(words ? [expect.stringContaining(words)] : []);
});
