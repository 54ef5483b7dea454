import { posix } from 'node:path';
import { below, type JsonMap, sameJson } from '../../util/json.ts';
import { parseGoBool } from '../values/go-values.ts';
import type { KubeletSettings } from './allocatable.ts';

/** The kubelet settings that the state of running pods depends on. They can only change on an empty node. Everything here is pure. */

export interface KubeletSetup {
  /** The KubeletConfiguration. */
  readonly kubelet: JsonMap | undefined;
  /** Undefined if the command line is unknown. */
  readonly kubeletFlags?: ReadonlyMap<string, readonly string[]> | undefined;
}

export const asSettings = ({ kubelet, kubeletFlags }: KubeletSetup): KubeletSettings => ({
  config: kubelet,
  flag: (name) => kubeletFlags?.get(name)?.at(-1),
});

export interface StateSetting {
  readonly field?: string;
  readonly flag?: string;
  /** The value if neither the field nor the flag is set. */
  readonly fallback: string | boolean;
  /** What happens if it changes without a drain. */
  readonly harm: string;
}

/** pkg/kubelet/kubelet_getters.go: volumes, plugin sockets and checkpoints are all below this directory. */
export const ROOT_DIR: StateSetting = {
  flag: 'root-dir',
  fallback: '/var/lib/kubelet',
  harm: 'running pods would lose their emptyDir volumes, and their ConfigMaps, Secrets and tokens would no longer be updated',
};

/** pkg/kubelet/kubelet.go, SyncPod: a pod whose cgroup is not found is killed. */
const LOSES_CGROUPS = 'the kubelet would not find the cgroups of running pods, and kill the pods';

export const CGROUP_SETTINGS: readonly StateSetting[] = [
  { field: 'cgroupRoot', flag: 'cgroup-root', fallback: '/', harm: LOSES_CGROUPS },
  // the fallback is the value in bootstrap's template, so that repairing a truncated file does not drain the node
  { field: 'cgroupDriver', flag: 'cgroup-driver', fallback: 'systemd', harm: LOSES_CGROUPS },
  { field: 'cgroupsPerQOS', flag: 'cgroups-per-qos', fallback: true, harm: LOSES_CGROUPS },
];

const REJECTS_STATE = 'the kubelet would reject its record of assigned CPUs or memory, and fail to start';

/**
 * The CPU and memory managers. Each has a state `file`, a policy setting, and `options` that matter unless the policy is `none`
 * (kubernetes.io/docs/tasks/administer-cluster/cpu-management-policies, "Changing the CPU Manager Policy").
 */
export const MANAGERS = [
  {
    file: 'cpu_manager_state',
    field: 'cpuManagerPolicy',
    flag: 'cpu-manager-policy',
    fallback: 'none',
    harm: REJECTS_STATE,
    options: [
      { field: 'cpuManagerPolicyOptions', flag: 'cpu-manager-policy-options' },
      { field: 'reservedSystemCPUs', flag: 'reserved-cpus' },
    ],
  },
  {
    file: 'memory_manager_state',
    field: 'memoryManagerPolicy',
    flag: 'memory-manager-policy',
    fallback: 'none',
    harm: REJECTS_STATE,
    options: [{ field: 'reservedMemory', flag: 'reserved-memory' }],
  },
] as const;

const OTHER_SETTINGS: readonly StateSetting[] = [
  ROOT_DIR,
  ...CGROUP_SETTINGS,
  // pkg/kubelet/kuberuntime/kuberuntime_gc.go, evictPodLogsDirectories
  {
    field: 'podLogsDir',
    fallback: '/var/log/pods',
    harm: 'running pods would keep writing their logs to a directory that the kubelet no longer cleans up',
  },
  // pkg/kubelet/userns/userns_manager.go, MakeUserNsManager
  {
    field: 'userNamespaces.idsPerPod',
    fallback: '65536',
    harm: 'the kubelet would reject the user namespaces of running pods, and fail to start',
  },
  // pkg/kubelet/volumemanager/reconciler, unmountDetachDevices
  {
    field: 'enableControllerAttachDetach',
    flag: 'enable-controller-attach-detach',
    fallback: true,
    harm: 'the volumes of running pods might never be detached from the node',
  },
];

function readGiven({ kubelet, kubeletFlags }: KubeletSetup, { field, flag = '' }: Partial<StateSetting>) {
  return kubeletFlags?.get(flag)?.at(-1) ?? (field && below(kubelet, ...field.split('.')));
}

/** The value that takes effect, in one spelling. */
export function readSetting(setup: KubeletSetup, setting: StateSetting): string {
  const text = String(readGiven(setup, setting) ?? '') || String(setting.fallback);
  if (typeof setting.fallback === 'boolean') return String(parseGoBool(text));

  // a relative path starts at /, the kubelet's working directory under systemd
  return setting.fallback.startsWith('/') ? posix.resolve('/', text) : text.toLowerCase();
}

/**
 * The settings that differ, and that need an empty node. Unknown flags count as unchanged.
 * @param recordedPolicy returns the policy in a manager's state file, or ''. It takes precedence over the current settings
 */
export function listStateChanges(
  current: KubeletSetup,
  desired: KubeletSetup,
  recordedPolicy: (file: string) => string = () => '',
): readonly StateSetting[] {
  if (!current.kubelet || !desired.kubelet) return [];
  const before = { ...current, kubeletFlags: current.kubeletFlags ?? desired.kubeletFlags };
  const after = { ...desired, kubeletFlags: desired.kubeletFlags ?? current.kubeletFlags };

  const changedManagers = MANAGERS.filter((manager) => {
    const policy = recordedPolicy(manager.file).toLowerCase() || readSetting(before, manager);
    if (policy !== readSetting(after, manager)) return true;
    if (policy === 'none') return false;
    return manager.options.some((each) => !sameJson(readGiven(before, each), readGiven(after, each)));
  });
  return [
    ...changedManagers,
    ...OTHER_SETTINGS.filter((each) => readSetting(before, each) !== readSetting(after, each)),
  ];
}

/** `cgroupRoot`, or `--root-dir`. */
export const settingName = ({ field, flag }: StateSetting): string => field ?? `--${flag}`;
