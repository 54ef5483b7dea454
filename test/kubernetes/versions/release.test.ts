import { describe, expect, it } from 'vitest';
import {
  etcdReleaseOfImage,
  isOlder,
  minorsBetween,
  releaseOf,
  releaseOfImage,
} from '../../../src/kubernetes/versions/version.ts';

describe('the version of an image', () => {
  const digest = `sha256:${'0'.repeat(64)}`;

  it.each([
    ['registry.example.com:5000/mirror/etcd:3.6.8-0', { major: 3, minor: 6, patch: 8 }],
    [`registry.k8s.io/etcd:3.6.8-0@${digest}`, { major: 3, minor: 6, patch: 8 }],
    [`registry.k8s.io/etcd@${digest}`, undefined],
    ['registry.example.com:5000/etcd', undefined],
    ['registry.k8s.io/etcd:latest', undefined],
    ['rancher/kine:v0.14.2', undefined],
    ['', undefined],
  ])('the image %s has the version %j', (image, release) => {
    expect(etcdReleaseOfImage(image)).toEqual(release);
  });

  it.each([
    ['registry.k8s.io/kube-apiserver:v1.36.2', 36],
    [`registry.example.com:5000/kube-scheduler-arm64:v1.28.4@${digest}`, 28],
    ['rancher/hardened-kubernetes:v1.31.2-rke2r1', 31],
    ['registry.example.com/our-scheduler:v1.34.0', 34],
    ['registry.k8s.io/scheduler-plugins/kube-scheduler:v0.34.7', undefined],
    ['volcanosh/vc-scheduler:v1.12.1', undefined],
    ['registry.example.com/kube-controller-manager:v1.2.0', undefined],
    ['registry.example.com/kube-apiserver:4.19.0', undefined],
    ['registry.example.com/scheduler:v1.104.0', undefined],
  ])('the image %s has the Kubernetes minor version %s', (image, minor) => {
    expect(releaseOfImage(image)?.minor).toBe(minor);
  });
});

describe('two versions', () => {
  const compare = (from: string, to: string) => {
    const [one, other] = [releaseOf(from), releaseOf(to)];
    return one && other ? [minorsBetween(one, other), isOlder(one, other)] : undefined;
  };

  it.each([
    ['v1.36.2', 'v1.36.6', 0, true],
    ['v1.36.6', 'v1.36.2', 0, false],
    ['v1.33.13', 'v1.37.0', 4, true],
    ['v1.36.0', 'v1.34.9', -2, false],
    ['3.6.8-0', '3.6.8-1', 0, false],
  ])('%s and %s are %i minor versions apart', (from, to, minors, older) => {
    expect(compare(from, to)).toEqual([minors, older]);
  });

  it('are never adjacent if their major versions differ', () => {
    expect(Math.abs(compare('3.7.3', '4.0.0')?.[0] as number)).toBeGreaterThan(1);
  });
});
