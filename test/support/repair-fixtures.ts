import { diagnose, type Surroundings } from '../../src/health/causes/diagnose.ts';
import { type Finding, finding } from '../../src/health/causes/table.ts';

export const CONTROL_PLANE = ['cp1', 'cp2', 'cp3'];
export const WORKERS = ['w1', 'w2', 'w3'];

const detail = { detail: 'as observed' };
const unit = 'containerd';

/** A finding of each cause for which `apply` restarts something. */
export const FOUND = {
  frozen: (node: string, component = 'etcd') => finding('error', 'frozen', undefined, { node, component }),
  hangs: (node: string, component = 'kube-apiserver') => finding('error', 'hangs', detail, { node, component }),
  'stale-mount': (node: string, component = 'etcd', severity: Finding['severity'] = 'warning') =>
    finding(severity, 'stale-mount', { path: '/etc/kubernetes/pki', areFilesMissing: true }, { node, component }),
  'back-off': (node: string, component = 'etcd') => finding('error', 'back-off', detail, { node, component }),
  crashes: (node: string, component = 'kube-scheduler') => finding('error', 'crashes', detail, { node, component }),
  'not-started': (node: string) =>
    finding('error', 'not-started', { detail: 'expected cgroupsPath to be of format' }, { node, component: 'etcd' }),
  'kubelet-identity': (node: string) =>
    finding('warning', 'kubelet-identity', undefined, { node, component: 'kubelet' }),
  'node-missing': (node: string) => finding('error', 'node-missing', undefined, { node }),
  'node-silent': (node: string) => finding('error', 'node-silent', { error: '' }, { node }),
  'forwarding-off': (node: string) =>
    finding('warning', 'forwarding-off', { setting: 'ip_forward', isSetByKubelet: true }, { node }),
  'runtime-stopped': (node: string) => finding('error', 'runtime-stopped', { unit, state: 'failed' }, { node }),
  'runtime-hangs': (node: string) => finding('error', 'runtime-hangs', { unit, why: 'deadline exceeded' }, { node }),
  'pod-range-changed': (node: string) =>
    finding('error', 'pod-range-changed', { device: 'cni0', address: '10.244.1.1', range: '10.244.4.0/24' }, { node }),
  'flannel-incomplete': (node: string) => finding('error', 'flannel-incomplete', { missing: 'subnet.env' }, { node }),
  'routes-missing': (node: string) =>
    finding('error', 'routes-missing', { device: 'flannel.1', state: 'down', ranges: [] }, { node }),
};

export const problemsIn = (findings: readonly Finding[], more: Surroundings = {}) =>
  diagnose(findings, undefined, { controlPlane: CONTROL_PLANE, workers: WORKERS, ...more });
