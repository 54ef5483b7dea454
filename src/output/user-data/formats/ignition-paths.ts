import type { ClusterNode } from '../../../config/cluster.ts';
import { type Diagnostic, uniqueDiagnostics, warningAt } from '../../../util/errors.ts';
import { asUnsafe } from '../../../util/unsafe-setting.ts';

/**
 * Directories of Flatcar and Fedora CoreOS in which a file from Ignition does not work. The first match counts.
 * `isCertain`: both systems have the problem. `onlyBeforeBoot`: it does not affect a file that a script installs after the
 * boot.
 */
const DIRECTORIES = [
  {
    // on Fedora CoreOS, it is a link to /var/usrlocal
    pattern: /^\/usr\/local\//,
    problem: 'is read-only on Flatcar, so such a machine does not boot',
    isCertain: false,
  },
  // all but /usr are links into it
  { pattern: /^\/(?:usr|s?bin|lib|lib64)\//, problem: 'is read-only, so the machine does not boot', isCertain: true },
  {
    pattern: /^\/(?:run|var\/run|tmp|dev\/shm)\//,
    problem: 'is mounted after Ignition has run, so the machine does not get the file',
    isCertain: true,
    onlyBeforeBoot: true,
  },
];

/**
 * Reports the files of the user that Ignition cannot install.
 * @param isFetched a script installs them after the boot
 */
export function pathWarnings(nodes: readonly ClusterNode[], isFetched: boolean): readonly Diagnostic[] {
  const warnings = nodes
    .flatMap(({ files }) => files)
    .flatMap(({ path, at }) => {
      const directory = DIRECTORIES.find(({ pattern }) => pattern.test(path));
      if (!directory || (directory.onlyBeforeBoot && isFetched)) return [];

      const message = `with Ignition, the directory of ${path} ${directory.problem}`;
      const warning = warningAt(at, message, 'use a path below /etc, /opt or /var/lib');
      return directory.isCertain ? asUnsafe('ignition-path', path, warning) : warning;
    });
  return uniqueDiagnostics(warnings);
}
