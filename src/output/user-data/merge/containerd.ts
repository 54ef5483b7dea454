import type { Cluster } from '../../../config/cluster.ts';
import { minimumContainerd } from '../../../kubernetes/versions/containerd-releases.ts';
import { type Diagnostic, warningAt } from '../../../util/errors.ts';
import { type OwnLine, simpleCommands } from './lines.ts';

/** Checks how a containerd that the user's merged file installs fits the cluster. */

/** The command that installs one of these packages. `install -m 755 FILE /usr/bin/containerd` does not match. */
function findInstall(lines: readonly OwnLine[], packages: RegExp): OwnLine | undefined {
  return simpleCommands(lines).find(({ text }) => {
    const words = text.split(' ');
    const start = words.indexOf('install');
    // a line that starts with `install` is an item of the cloud-config's `packages` (lines.ts), unless an option follows
    const isPackageManager = start === 0 ? !words[1]?.startsWith('-') : /\b(?:apt|apt-get|dnf|yum) /.test(text);
    return start >= 0 && isPackageManager && words.slice(start).some((word) => packages.test(word));
  });
}

/** The distribution's package, or an old version of Docker's. */
const CONTAINERD = /^containerd(?:=.*)?$|^containerd\.io[=-]1\./;

/** The distributions' packages of Docker, which depend on their containerd. */
const DOCKER = /^(?:docker\.io|docker|docker-compose(?:-v2)?|moby-engine)(?:=.*)?$/;

/**
 * Whether the first boot may replace the containerd of the user's file if it is too old. Like `apply`, it does not if that could remove
 * Docker.
 */
export const mayReplaceContainerd = (lines: readonly OwnLine[]): boolean =>
  findInstall(lines, CONTAINERD) !== undefined && !findInstall(lines, DOCKER);

/**
 * Warns if the user's file installs a containerd that can be too old. A machine keeps the containerd that it has.
 * @param installsPackages whether the user-data installs spec.packages from repositories
 */
export function containerdWarnings(
  { version, packages }: Cluster,
  lines: readonly OwnLine[],
  installsPackages: boolean,
): readonly Diagnostic[] {
  const line = findInstall(lines, DOCKER) ?? findInstall(lines, CONTAINERD);
  // a version in the cluster file is installed in any case
  if (!line || (installsPackages && packages?.containerdVersion)) return [];

  const problem = `installs a containerd that can be too old for Kubernetes 1.${version.minor}, such as 1.6 on Debian 12`;
  if (installsPackages && mayReplaceContainerd(lines))
    return [
      warningAt(
        line.at,
        `${problem}; the first boot then replaces it if it finds a newer one`,
        'remove it: spec.packages installs containerd',
      ),
    ];

  const instead = installsPackages
    ? 'remove it, so that spec.packages installs containerd'
    : 'let spec.packages install it';
  return [warningAt(line.at, problem, `${instead}, or install containerd.io ${minimumContainerd(version)} or later`)];
}
