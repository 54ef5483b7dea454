/** The preflight checks of the programs that a node needs. */

import { s3Of } from '../../config/cluster.ts';
import { unsupportedContainerd } from '../../kubernetes/versions/containerd-releases.ts';
import { isVersion, releaseOf, skewOf } from '../../kubernetes/versions/version.ts';
import { usesContainerd } from '../../render/machine/machine-options.ts';
import { checkContainerd, checkContainerdFile } from './containerd.ts';
import type { CheckContext, Machine, VersionContext } from './context.ts';

const installHint = (program: string) => `install ${program}, or set spec.packages to let bootstrap install it`;

/** The container runtime and the kubelet. */
export function checkPrograms(context: CheckContext): void {
  checkContainerd(context);
  checkContainerdFile(context);

  const unsupported = unsupportedRuntime(context);
  if (unsupported) context.warn(unsupported.message, unsupported.hint);
  checkRuntimeSocket(context);

  if (context.cluster.packages) return;
  checkKubeletUnit(context);
  checkKubeletVersion(context);
}

function checkRuntimeSocket({ cluster, node, value, error }: CheckContext): void {
  // The values of `runtime` are the version of containerd, and the error from the CRI socket.
  const why = value('runtime', 1);
  if (!why) return;

  const { criSocket } = node.kubelet;
  // `unknown service` comes from a containerd that runs with its CRI plugin disabled. A missing containerd is accepted if
  // spec.packages will install it.
  const lacksContainerd = criSocket.includes('containerd') && !value('runtime') && !why.includes('unknown service');
  if (!lacksContainerd)
    error(`no container runtime responds at ${criSocket}: ${why}`, 'install or start it there, and enable the CRI');
  else if (!cluster.packages)
    error(`no container runtime listens at ${criSocket}`, installHint('containerd'), 'runtime');
}

function checkKubeletUnit({ node, value, error }: CheckContext): void {
  // The values of `kubelet` are the load state of its unit, its active state, and the version of the program.
  const unitState = value('kubelet');
  const version = value('kubelet', 2);
  if (unitState !== 'not-found') return;

  if (!version) error('kubelet not found', installHint('it'));
  else if (!node.kubelet.installUnit)
    error('kubelet.service not found', 'set spec.kubelet.installUnit to let bootstrap create it');
}

export function unsupportedRuntime({ cluster, node, value }: Machine) {
  const containerd = value('runtime');
  // if spec.packages sets a different version, that replaces the installed containerd
  const wanted = usesContainerd(node) ? (cluster.packages?.containerdVersion ?? '') : '';
  const effective = isVersion(containerd, wanted) ? containerd : wanted;
  return unsupportedContainerd(effective, cluster.version, cluster.bundle !== undefined);
}

export function checkKubeletVersion({ cluster, value, say }: VersionContext): void {
  const version = value('kubelet', 2);
  const release = releaseOf(version);
  const skew = release && skewOf('kubelet', release, { major: 1, ...cluster.version });
  if (skew)
    say(
      skew === 'too old' ? 'error' : 'warning',
      `its kubelet ${version} is ${skew} for Kubernetes ${cluster.version.text}`,
      `install ${cluster.version.text.slice(1)}`,
    );
}

/** Older versions do not sign the checksum of an upload (curl#9804). */
const MIN_CURL = '7.87';

export function checkUploadPrograms({ cluster, node, has, value, error }: CheckContext): void {
  if (!s3Of(cluster) || node.role !== 'control-plane') return;

  const missing = cluster.packages ? [] : ['age', 'curl'].filter((each) => !has(each));
  for (const program of missing) error(`${program} not found, which spec.etcd.backup.s3 needs`, installHint('it'));

  if (has('curl') && value('curl').localeCompare(MIN_CURL, 'en', { numeric: true }) < 0)
    error(
      `its curl ${value('curl')} cannot upload to S3`,
      `install curl ${MIN_CURL} or later, for example in /usr/local/bin`,
    );
}

export function checkOpenSsl({ cluster, node, value, error }: CheckContext): void {
  if (!cluster.pki.extendOnNodes || node.role !== 'control-plane' || /^OpenSSL [3-9]/.test(value('openssl'))) return;
  error('spec.pki.extendOnNodes needs OpenSSL 3', 'install it, or turn the field off');
}
