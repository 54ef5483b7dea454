// @module-tag slow: 20 s
import { describe, expect, test } from 'vitest';
import { realApi } from '../support/real-api.ts';
import { needTool } from '../support/tools.ts';

const coreDns = (tag: string, digit: string) => `registry.k8s.io/coredns/coredns:${tag}@sha256:${digit.repeat(64)}`;
const pinned = (tag: string, digit: string) => ({ dns: { imageTag: tag }, images: { coredns: coreDns(tag, digit) } });

describe.runIf(needTool('etcd') && needTool('kube-apiserver'))('the pin of a workload', { timeout: 120_000 }, () => {
  const api = realApi({ spec: () => pinned('v1.12.1', '1') });
  const running = async () =>
    (await api.get('/apis/apps/v1/namespaces/kube-system/deployments/coredns')).spec.template.spec.containers[0].image;

  test('cannot get the tag of another version and keep its digest', async () => {
    await api.apply();
    api.setSpec(pinned('v1.12.4', '1'));

    expect(await api.apply(76)).toContain('the tag of Deployment kube-system/coredns names another version');
    expect(await running()).toBe(coreDns('v1.12.1', '1'));
  });

  test('can get it after one run without the pin, as the error advises', async () => {
    api.setSpec({ dns: { imageTag: 'v1.12.4' } });
    await api.apply();
    api.setSpec(pinned('v1.12.4', '1'));
    await api.apply();
    expect(await running()).toBe(coreDns('v1.12.4', '1'));
  });

  test('can get another tag with a new digest', async () => {
    api.setSpec(pinned('v1.12.5', '2'));
    await api.apply();
    expect(await running()).toBe(coreDns('v1.12.5', '2'));
  });
});
