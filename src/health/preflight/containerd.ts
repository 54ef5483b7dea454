/** The preflight checks of containerd's configuration. */

import { cgroupDriver, hasOwnPause, managesContainerd, sandboxImage } from '../../render/machine/machine-options.ts';
import type { PreflightProblem } from './checks.ts';
import { type CheckContext, willInstallPackages } from './context.ts';

/** An invalid configuration is only a warning on a new machine, where installing packages can replace the file. */
export function checkContainerdFile({ all, say, isRunning }: CheckContext): void {
  for (const [file, problem] of all('containerd-invalid'))
    say(
      isRunning ? 'error' : 'warning',
      `containerd cannot start with ${file}: ${problem}`,
      'correct the file, or move it away',
    );
}

/** Finds settings that do not suit the kubelet or the pod network. Skipped if packages will be installed, which corrects them. */
export function checkContainerd(context: CheckContext): void {
  if (!context.has('containerd') || willInstallPackages(context)) return;

  checkCriPlugin(context);
  checkCgroupDriver(context);
  checkPluginDirectory(context);
  if (!managesContainerd(context.cluster, context.node)) {
    checkRegistryMirrors(context);
    checkSandboxImage(context);
  }
  checkFlannelPlugins(context);
}

/**
 * What the machine has reported about the configuration of containerd, all as text. `access` is that to `file`, such as
 * `missing` or `read-only`. `findsPlugins` says whether it searches /opt/cni/bin, and `readsHosts` whether it reads
 * /etc/containerd/certs.d.
 */
function settingsOf({ all }: CheckContext) {
  const [file = '', access, cri, systemdCgroup, findsPlugins, plugins, runtime = 'runc'] = all('containerd')[0] ?? [];
  const [readsHosts = 'yes', sandboxImage = ''] = all('containerd-images')[0] ?? [];
  return { file, access, cri, systemdCgroup, findsPlugins, plugins, runtime, readsHosts, sandboxImage };
}

/** Reports a problem that an edit of the configuration file fixes. */
function adviseEdit(
  context: CheckContext,
  severity: PreflightProblem['severity'],
  message: string,
  edit: string,
): void {
  const { file, access } = settingsOf(context);
  if (access === 'read-only') {
    const hint = `${file} is read-only: ${edit} in a copy, and start containerd with \`--config\` and its path`;
    context.say(severity, message, hint);
    return;
  }

  const create = access === 'missing' ? `\`containerd config default >${file}\`, ` : '';
  context.say(severity, message, `${create}${edit} in ${file}, then \`systemctl restart containerd\``, 'settings');
}

function checkCriPlugin(context: CheckContext): void {
  if (settingsOf(context).cri !== 'off') return;

  const message = 'the CRI plugin of containerd is disabled, and the kubelet needs it';
  adviseEdit(context, 'error', message, 'remove cri from disabled_plugins');
}

function checkCgroupDriver(context: CheckContext): void {
  const { systemdCgroup, runtime } = settingsOf(context);
  const isSystemd = cgroupDriver(context.node) !== 'cgroupfs';
  if (!systemdCgroup || systemdCgroup === String(isSystemd)) return;

  const edit = `set SystemdCgroup = ${isSystemd} for ${runtime}`;
  // A mismatch is only an error with containerd 1: containerd 2 reports its driver to the kubelet (KEP 4033).
  if (context.value('runtime').startsWith('1.')) {
    const message =
      'containerd and the kubelet use different cgroup drivers, so pods would be restarted again and again';
    adviseEdit(context, 'error', message, edit);
  } else if (isSystemd) {
    const message = 'containerd manages cgroups without systemd, which makes a node unstable if memory runs out';
    adviseEdit(context, 'warning', message, edit);
  }
}

function checkPluginDirectory(context: CheckContext): void {
  if (settingsOf(context).findsPlugins !== 'no') return;

  const severity = context.cluster.networking.plugin === 'none' ? 'warning' : 'error';
  const message = 'containerd does not look for CNI plugins in /opt/cni/bin, where pod networks install them';
  adviseEdit(context, severity, message, 'add /opt/cni/bin to bin_dirs (bin_dir before containerd 2.1)');
}

function checkRegistryMirrors(context: CheckContext): void {
  const { file, readsHosts } = settingsOf(context);
  if (!context.cluster.registries.mirrors.size || readsHosts === 'yes') return;

  const message = 'containerd does not read /etc/containerd/certs.d, so spec.registryMirrors has no effect';
  const edit = 'set config_path = "/etc/containerd/certs.d" for the registries';
  if (readsHosts === 'no') adviseEdit(context, 'warning', message, edit);
  else context.warn(message, `move the settings for registries from ${file} to that directory, and ${edit}`);
}

function checkSandboxImage(context: CheckContext): void {
  const current = settingsOf(context).sandboxImage;
  const isFromUpstream = /^(registry\.k8s\.io|k8s\.gcr\.io)\//.test(current);
  if (!hasOwnPause(context.cluster) || !isFromUpstream) return;

  const message = `containerd pulls ${current}, not from spec.imageRepository`;
  adviseEdit(context, 'warning', message, `set the sandbox image to ${sandboxImage(context.cluster)}`);
}

function checkFlannelPlugins(context: CheckContext): void {
  const { cluster, error } = context;
  if (cluster.networking.plugin !== 'flannel') return;

  const { plugins } = settingsOf(context);
  if (plugins === 'elsewhere')
    error('its CNI plugins are in a directory that containerd does not read', 'copy them to /opt/cni/bin', 'settings');
  if (plugins === 'none')
    error(
      'it has no CNI plugins, and flannel needs bridge and portmap',
      'install kubernetes-cni or containernetworking-plugins',
    );
}
