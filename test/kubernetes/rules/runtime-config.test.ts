import { describe, expect, it } from 'vitest';
import { loadCatalogue } from '../../../src/kubernetes/catalogue.ts';
import { check } from './check.ts';

const catalogues = new Map(
  await Promise.all([33, 35, 36, 37].map(async (minor) => [minor, await loadCatalogue(minor)] as const)),
);

/** `error: …` for each finding about the API versions of a minor version. */
const found = (value: string, minor = 36, emulated = minor) =>
  catalogues
    .get(minor)
    ?.checkFlag('kube-apiserver', 'runtime-config', [value], emulated)
    .map(({ severity, message }) => `${severity}: ${message}`);

describe('--runtime-config', () => {
  it.each([
    'api/all=true,api/beta=false',
    'batch/v1=true,batch/v1/cronjobs=false,apps/v1',
    'resource.k8s.io/v1beta1/deviceclasses=true',
  ])('accepts %s', (value) => {
    expect(found(value)).toEqual([]);
  });

  it.each([
    ['batch/v2alpha1=true', 'error: .*has no API version batch/v2alpha1'],
    ['resource.k8s.io/all=true', 'error: .*has no API version'],
    ['api/alpha=yes', 'error: .*api/alpha=yes is not valid'],
    ['api/all', 'error: .*api/all= is not valid'],
    ['batch/v1/CronJobs=false', 'error: .*"CronJobs" is not a resource'],
    ['apps=true', 'error: .*"apps" is not an API version'],
    ['apps/v1=yes', 'error: .*"yes" is not a boolean'],
    ['batch/v1/cronjob=false', 'warning: .*batch/v1 has no cronjob'],
    ['extensions/v1beta1=true', 'warning: .*has no resources'],
    ['api/legacy=true', 'warning: .*has no effect'],
  ])('reports %s', (value, message) => {
    expect(found(value)).toEqual([expect.stringMatching(message)]);
  });

  it('accepts the groups and versions that a minor version adds, and no others', () => {
    for (const added of ['lifecycle.k8s.io/v1alpha1', 'scheduling.k8s.io/v1alpha3']) {
      expect(found(`${added}=true`, 37)).toEqual([]);
      expect(found(`${added}=true`, 36)).toEqual([expect.stringMatching('^error: .*was added in 1.37')]);
    }
    for (const wrong of ['scheduling.k8s.io/v1alpha2', 'scheduling.k8s.io/v1alpha4', 'schedulng.k8s.io/v1'])
      expect(found(`${wrong}=true`, 37)).toEqual([expect.stringMatching('^error: ')]);
  });

  it('depends on the minor version', () => {
    const value = 'scheduling.k8s.io/v1alpha1=true';
    expect(found(value, 35)).toEqual([]);
    expect(found(value, 36)).toEqual([expect.stringMatching('error: .*was removed in 1.36')]);
    expect(found('resource.k8s.io/v1=true', 33)).toEqual([expect.stringMatching('error: .*was added in 1.34')]);
    expect(found('scheduling.k8s.io/v1alpha2=true', 36, 35)).toEqual([expect.stringMatching('error: .*emulates 1.35')]);
  });
});

it.each([
  ['--runtime-config=api/all=false,api/ga=true', []],
  ['--runtime-config=apps/v1/deployments=false', []],
  ['--runtime-config=flowcontrol.apiserver.k8s.io/v1=false --enable-priority-and-fairness=false', []],
  ['--runtime-config=flowcontrol.apiserver.k8s.io/v1=false', ['priority-and-fairness']],
  ['--runtime-config=api/ga=false', ['priority-and-fairness', 'disables v1']],
  ['--runtime-config=v1/pods=false', ['disables v1']],
  ['--runtime-config=api/ga=false,v1=true --enable-priority-and-fairness=false', []],
] as const)('disabled APIs are reported only if kube-apiserver needs them: %s', (words, messages) => {
  expect(check('kube-apiserver', `--authorization-mode=Node,RBAC ${words}`)).toEqual(
    messages.map((message) => expect.stringContaining(message)),
  );
});
