import { join } from 'node:path';

/** The settings of one machine, passed as JSON. */
export interface MachineSettings {
  /** The name of the node and its host name. */
  readonly name: string;
  /** The root directory of the node. */
  readonly root: string;
  /** Directory for data that a real machine does not have on disk: requests of systemctl, its log, its list of containers. */
  readonly state: string;
  /** The PATH of all its processes; the fakes of systemctl and journalctl come first. */
  readonly path: string;
  /** The program with the fakes of Kubernetes components. */
  readonly component: string;
  /** Files for the fakes: names of flags, a self-signed certificate. */
  readonly shared: string;
  /** `v1.36.2`. */
  readonly kubeletVersion: string;
  /** First back-off of a crashed container in milliseconds (kubelet: 10 s). */
  readonly backOffMs: number;
  /** Flags that the installed etcd does not support, with their replacements (undefined = remove). */
  readonly etcdFlags: Readonly<Record<string, string | null>>;
}

/** Converts a path of the node to the path on this machine. */
export const onNode = (settings: MachineSettings, path: string): string => join(settings.root, path);

/** Otherwise, Node.js and openssl parse all public CAs in each process, which doubles the time of its start. */
export const WITHOUT_PUBLIC_CAS = { NODE_OPTIONS: '--use-openssl-ca', SSL_CERT_FILE: '/dev/null' } as const;

/** The environment of all processes of the node. BOOTSTRAP_NODE_ROOT also identifies them. */
export const environment = (settings: MachineSettings): Record<string, string> => ({
  PATH: settings.path,
  HOME: settings.state,
  HOSTNAME: settings.name,
  BOOTSTRAP_NODE_ROOT: settings.root,
  WORLD_MACHINE: settings.state,
  ...WITHOUT_PUBLIC_CAS,
});
