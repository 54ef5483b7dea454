import { describe, expect, it } from 'vitest';
import { etcdMinorOfTag, newestEtcdTag } from '../../../src/kubernetes/versions/etcd-releases.ts';
import {
  etcdImageTag,
  etcdMinorFor,
  kubeletClientOrganization,
  minorFacts,
} from '../../../src/kubernetes/versions/facts.ts';
import { KNOWN_MINORS } from '../../../src/kubernetes/versions/version.ts';

describe('the facts of a minor version', () => {
  it('exist for every supported version', () => {
    const facts = KNOWN_MINORS.map(minorFacts);
    expect(facts.map((f) => f.minor)).toEqual(KNOWN_MINORS);
  });

  it('contain the newest patch of the etcd version that kubeadm uses', () => {
    expect(KNOWN_MINORS.map(etcdImageTag)).toEqual(
      (['3.5', '3.6', '3.6', '3.6', '3.7', '3.7'] as const).map(newestEtcdTag),
    );
  });

  it('differ between kubeadm 1.33 and later ones', () => {
    expect(KNOWN_MINORS.filter((minor) => minorFacts(minor).probePort !== 'named')).toEqual([33]);
    expect(KNOWN_MINORS.filter((minor) => minorFacts(minor).flexVolumeDir)).toEqual([33, 34, 35]);
  });

  it('throw an internal error for an unsupported version', () => {
    expect(() => minorFacts(32)).toThrow('1.32');
  });
});

describe('the etcd version of an image tag', () => {
  it.each([
    ['3.5.21-0', '3.5'],
    ['3.6.8-0', '3.6'],
    ['v3.7.1', '3.7'],
    ['3.6.0-rc.3-0', '3.6'],
    ['3.4.13-0', undefined],
    ['3.6', undefined],
    ['latest', undefined],
    ['13.6.8', undefined],
  ])('the tag %s means etcd %s', (tag, minor) => {
    expect(etcdMinorOfTag(tag)).toBe(minor);
  });

  it('a tag without a version means the default etcd of the Kubernetes version', () => {
    expect(etcdMinorFor('my-build', 33)).toBe('3.5');
    expect(etcdMinorFor('3.5.21-0', 34)).toBe('3.5');
  });
});

describe('the client certificate for kubelets', () => {
  it.each([
    [{ minor: 33, patch: 0 }, 'kubeadm:cluster-admins'],
    [{ minor: 36, patch: 0 }, 'kubeadm:cluster-admins'],
    [{ minor: 36, patch: 1 }, undefined],
    [{ minor: 37, patch: 0 }, undefined],
  ])('in version %j, its organization is %s', (version, organization) => {
    expect(kubeletClientOrganization(version)).toBe(organization);
  });
});
