export const PROFILES_FILE = '/etc/kubernetes/scheduler-profiles.yaml';

/** Settings with which the scheduler runs, but ignores ordinary pods. They are valid, because a second scheduler could do that work. */
export function withoutDefaultProfile(flags: Readonly<Record<string, number>> = {}) {
  const content = JSON.stringify({
    apiVersion: 'kubescheduler.config.k8s.io/v1',
    kind: 'KubeSchedulerConfiguration',
    clientConnection: { kubeconfig: '/etc/kubernetes/scheduler.conf' },
    profiles: [{ schedulerName: 'bin-packing' }],
  });
  return {
    files: [{ path: PROFILES_FILE, content }],
    scheduler: {
      extraArgs: { config: PROFILES_FILE, ...flags },
      extraVolumes: [{ name: 'profiles', hostPath: PROFILES_FILE, mountPath: PROFILES_FILE, readOnly: true }],
    },
  };
}
