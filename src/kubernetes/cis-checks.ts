import type { Component } from './component.ts';
import checks from './data/cis-1.12.json' with { type: 'json' };

/** A check of the CIS Kubernetes Benchmark. */
export interface CisCheck {
  readonly id: string;
  /** The check applies only if this component or type of node exists. */
  readonly on: Component | 'kube-proxy' | 'control-plane' | 'node';
  /** What the check verifies. */
  readonly subject: string;
  /** The benchmark requires a manual decision. */
  readonly manual?: true;
  /** Comma-separated files or directories on the node, with `*` and `**`; `$data-dir` is that of etcd, `$client-ca-file` that of the kubelet. */
  readonly path?: string;
  /** Without dashes; several flags are comma-separated and must all be set. */
  readonly flag?: string;
  /** The field in the configuration of the kubelet or kube-proxy that the flag overrides; for a map, `name=value`. */
  readonly field?: string;
  /** See `holds` in src/render/check/audit.ts; with the prefix `unset-or-`, an unset value also passes. */
  readonly op: string;
  readonly value?: string;
  /** The check is about clients of the kubelet, so it passes if the kubelet has no server. */
  readonly serves?: true;
  /** How to make the check pass, if that does not follow from the other fields. */
  readonly pass?: string;
  /** Side effects of making the check pass. */
  readonly note?: string;
}

export const CIS_BENCHMARK = 'CIS Kubernetes Benchmark 1.12';

export const CIS_CHECKS: readonly CisCheck[] = checks as readonly CisCheck[];
