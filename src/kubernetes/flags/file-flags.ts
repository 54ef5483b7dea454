import type { Component } from '../component.ts';
import { parseGoBool } from '../values/go-values.ts';

/**
 * Which flags name files, and whether the process reloads them. This decides what a pod must mount, and whether a changed file restarts
 * it.
 */

/** A flag with a path in its value. */
export interface FileFlag {
  /**
   * `read`: must exist when the process starts, or is opened later. `write`: created by the process, so its directory must be
   * writable. `connect`: a socket of another process.
   */
  readonly access: 'read' | 'write' | 'connect';
  readonly is: 'file' | 'directory' | 'socket' | 'file or directory';
  /** The format of the value. */
  readonly form: 'path' | 'certificate-pair' | 'list' | 'token-options' | 'endpoint';
  /** Whether the process only reads the file when it starts, so that changes need a restart (measured with 1.36.2 and etcd 3.5.30). */
  readonly isReadOnce: (minor: number, flags: ReadonlyMap<string, readonly string[]>) => boolean;
  /** The process creates the file if it is missing, and works without its content. */
  readonly isOptional?: boolean;
  /** What the process writes there has no other copy. */
  readonly holds?: 'database' | 'audit log';
}

/** Space-separated flag names, and how they differ from the default: the path of a file that is read once, at startup. */
type Row = readonly [names: string, options?: Partial<FileFlag>];

/** The process reloads the file. */
const RELOADED = { isReadOnce: () => false };

/** Flags that kube-apiserver, kube-controller-manager and kube-scheduler share (k8s.io/apiserver/pkg/server/options). */
const SERVING: readonly Row[] = [
  ['allow-metric-labels-manifest'],
  ['client-ca-file requestheader-client-ca-file tls-cert-file tls-private-key-file', RELOADED],
  ['tls-sni-cert-key', { ...RELOADED, form: 'certificate-pair' }],
  ['cert-dir', { access: 'write', is: 'directory' }],
];

/** Files that a kubeconfig refers to are reloaded, the kubeconfig itself is not. */
const KUBECONFIGS: Row = ['authentication-kubeconfig authorization-kubeconfig kubeconfig'];

const ROWS: Readonly<Record<Component, readonly Row[]>> = {
  'kube-apiserver': [
    ...SERVING,
    [
      'admission-control-config-file audit-policy-file audit-webhook-config-file authentication-token-webhook-config-file',
    ],
    ['authorization-policy-file authorization-webhook-config-file egress-selector-config-file tracing-config-file'],
    ['etcd-cafile oidc-ca-file peer-ca-file token-auth-file service-account-key-file service-account-signing-key-file'],
    ['storage-compression-config'],
    // counts as read once: the API server reloads it, but ignores the entire new file if `anonymous` differs
    ['authentication-config'],
    ['authorization-config etcd-certfile etcd-keyfile', RELOADED],
    ['kubelet-client-certificate kubelet-client-key proxy-client-cert-file proxy-client-key-file', RELOADED],
    ['kubelet-certificate-authority', { isReadOnce: (minor) => minor < 36 }],
    [
      'encryption-provider-config',
      {
        isReadOnce: (_, flags) =>
          parseGoBool(flags.get('encryption-provider-config-automatic-reload')?.at(-1) ?? 'false') !== true,
      },
    ],
    ['service-account-signing-endpoint', { access: 'connect', is: 'socket', form: 'endpoint' }],
    ['audit-log-path', { access: 'write', holds: 'audit log' }],
    ['debug-socket-path', { access: 'write', is: 'socket' }],
  ],
  'kube-controller-manager': [
    ...SERVING,
    KUBECONFIGS,
    ['cloud-config leader-migration-config root-ca-file service-account-private-key-file'],
    ['pv-recycler-pod-template-filepath-hostpath pv-recycler-pod-template-filepath-nfs'],
    ['service-serving-signer-cert service-serving-signer-key service-serving-trust-bundle'],
    ['cluster-signing-cert-file cluster-signing-key-file', RELOADED],
    ['cluster-signing-kube-apiserver-client-cert-file cluster-signing-kube-apiserver-client-key-file', RELOADED],
    ['cluster-signing-kubelet-client-cert-file cluster-signing-kubelet-client-key-file', RELOADED],
    ['cluster-signing-kubelet-serving-cert-file cluster-signing-kubelet-serving-key-file', RELOADED],
    ['cluster-signing-legacy-unknown-cert-file cluster-signing-legacy-unknown-key-file', RELOADED],
    ['flex-volume-plugin-dir', { ...RELOADED, is: 'directory', isOptional: true }],
  ],
  'kube-scheduler': [...SERVING, KUBECONFIGS, ['config'], ['write-config-to', { access: 'write' }]],
  kubelet: [
    ['bootstrap-kubeconfig kubeconfig config boot-id-file container-hints cloud-config experimental-mounter-path'],
    ['client-ca-file tls-cert-file tls-private-key-file resolv-conf', RELOADED],
    ['config-dir image-credential-provider-bin-dir', { is: 'directory' }],
    ['image-credential-provider-config', { is: 'file or directory' }],
    ['machine-id-file', { form: 'list' }],
    ['pod-manifest-path volume-plugin-dir', { ...RELOADED, is: 'directory' }],
    ['container-runtime-endpoint image-service-endpoint', { access: 'connect', is: 'socket', form: 'endpoint' }],
    ['containerd', { access: 'connect', is: 'socket' }],
    ['cert-dir root-dir', { access: 'write', is: 'directory' }],
    ['lock-file', { access: 'write' }],
  ],
  etcd: [
    // read again at every handshake
    ['cert-file key-file client-cert-file client-key-file client-crl-file', RELOADED],
    ['peer-cert-file peer-key-file peer-client-cert-file peer-client-key-file peer-crl-file', RELOADED],
    ['trusted-ca-file peer-trusted-ca-file config-file discovery-cacert discovery-cert discovery-key'],
    ['auth-token', { form: 'token-options' }],
    ['data-dir wal-dir', { access: 'write', is: 'directory', holds: 'database' }],
    ['log-outputs', { access: 'write', form: 'list' }],
  ],
};

const flagsOf = (rows: readonly Row[]) =>
  rows.flatMap(([names, options]) => {
    const flag: FileFlag = { access: 'read', is: 'file', form: 'path', isReadOnce: () => true, ...options };
    return names.split(' ').map((name) => [name, flag] as const);
  });

/** By component: all flags, in any version, whose value contains a path. */
export const FILE_FLAGS: ReadonlyMap<string, ReadonlyMap<string, FileFlag>> = new Map(
  Object.entries(ROWS).map(([component, rows]) => [component, new Map(flagsOf(rows))]),
);

/** Undefined if the value of the flag contains no path. */
export function fileFlag(component: Component, name: string): FileFlag | undefined {
  return FILE_FLAGS.get(component)?.get(name);
}

/** The absolute paths in a flag value; none if the flag or the value does not refer to a file. */
export function pathsInFlag(component: Component, name: string, value: string): readonly string[] {
  const form = fileFlag(component, name)?.form;
  return form === undefined ? [] : readPaths(form, value).filter((path) => path.startsWith('/'));
}

function readPaths(form: FileFlag['form'], value: string): readonly string[] {
  switch (form) {
    case 'path':
      return [value];
    case 'certificate-pair':
      return (value.split(':')[0] ?? '').split(',').map((path) => path.trim());
    case 'list':
      return value.split(',').map((path) => path.trim());
    case 'token-options':
      // simple | jwt,pub-key=/path,priv-key=/path,sign-method=RS512,ttl=10m
      return value.split(',').map((option) => /^(?:pub|priv)-key=(.*)$/.exec(option)?.[1] ?? '');
    case 'endpoint':
      return [value.replace(/^unix:(\/\/)?/, '')];
  }
}

/**
 * Whether a process reads the files of a flag only when it starts. False for flags without files, for files that the process writes, and
 * for sockets. Files that are not known to be reloaded are assumed to need a restart: an unnecessary restart does no harm.
 * @param flags all flags of the process (name → values), because one flag can enable reloading for another
 */
export function readsFileOnlyAtStart(
  component: Component,
  name: string,
  minor: number,
  flags: ReadonlyMap<string, readonly string[]> = new Map(),
): boolean {
  const file = fileFlag(component, name);
  return file?.access === 'read' && file.isReadOnce(minor, flags);
}

/**
 * The maximum time in seconds until a process uses a changed certificate or key, if it reloads it at all (see
 * `readsFileOnlyAtStart`); 0 = for the next connection. Servers also reread watched files every minute, client-go every five minutes.
 * @param flag without dashes; `kubeconfig` also for the files that a kubeconfig refers to
 */
export function reloadSeconds(component: Component, flag: string): number {
  if (component === 'etcd' || flag === 'etcd-certfile' || flag === 'etcd-keyfile') return 0;

  const isReadByClientGo = /^(kubelet-client-(certificate|key)|kubelet-certificate-authority|.*kubeconfig)$/.test(flag);
  return isReadByClientGo ? 300 : 60;
}
