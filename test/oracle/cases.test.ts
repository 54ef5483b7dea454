import { describe, expect, it } from 'vitest';
import { differences, recordedCases } from './validate-cases.ts';

// @module-tag slow: 35 s

const COMPONENTS = ['kube-apiserver', 'kube-controller-manager', 'kube-scheduler', 'kubelet', 'etcd'];

describe('config validate', () => {
  it.each(COMPONENTS)('agrees with the recorded runs of %s about whether it starts', async (component) => {
    expect(await differences(recordedCases().filter((test) => test.component === component))).toEqual([]);
  });
});
