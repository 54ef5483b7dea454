import { spawnSync } from 'node:child_process';
import { existsSync, globSync, statfsSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';

const { env } = process;

/** Root of the repository. */
export const ROOT = fileURLToPath(new URL('../../..', import.meta.url));
/** Directory with the state of the rig: disks, images, keys. */
export const RIG = resolve(env['RIG'] || '/var/lib/rig');
/** Directory with the scripts of the rig. */
export const RIG_SCRIPTS = resolve(ROOT, env['RIG_SCRIPTS'] || 'test/rig');
/** Directories with the programs of the rig's images, and with those of the older version that upgrades start from. */
export const KUBE_BIN = join(RIG, 'bin');
export const OLDER_BIN = join(RIG, 'older');
/** Their Kubernetes versions, such as `v1.34.3`; '' if the rig is not built. */
export const VERSION = versionIn(KUBE_BIN);
export const OLDER = versionIn(OLDER_BIN);
/** The directories of all versions of the rig, by version, oldest first. */
export const ALL_VERSIONS = new Map(
  [...globSync(join(RIG, 'more/*')), OLDER_BIN, KUBE_BIN]
    .map((dir) => [versionIn(dir), dir] as const)
    .sort(([one], [other]) => one.localeCompare(other, 'en', { numeric: true })),
);
/** The minor version of `VERSION`, for facts that differ. */
export const MINOR = Number(VERSION.split('.')[1]);
/** The command that is tested: the one that was just built, or an installed one. */
export const PROGRAM: readonly string[] = env['BOOTSTRAP']
  ? [resolve(env['BOOTSTRAP'])]
  : [process.execPath, join(ROOT, 'dist/bootstrap.cjs')];
/** Directory for everything that a run writes, including the keys of the cluster. */
export const HOME = join(RIG, 'e2e');
export const CLUSTER = join(HOME, 'cluster');
export const LOGS = join(HOME, 'logs');
export const FIGURES = join(HOME, 'figures.jsonl');
/** Uses running hosts and keeps them running, for work on these tests. */
export const KEEP = Boolean(env['E2E_KEEP']);
/** Number of runs of each scenario, because a single figure is not reliable. */
export const TIMES = Number(env['E2E_TIMES'] || 1);

function versionIn(dir: string): string {
  const { stdout } = spawnSync(join(dir, 'kubelet'), ['--version'], { encoding: 'utf8' });
  return /v\d+\.\d+\.\d+/.exec(stdout ?? '')?.[0] ?? '';
}

/** Returns everything that is missing for the tests, with the solution. */
export function findMissing(): readonly string[] {
  const programs = ['ip', 'nsenter', 'unshare', 'flock', 'ssh'];
  const path = (env['PATH'] ?? '').split(':');
  const missing = programs.filter((name) => !path.some((dir) => existsSync(join(dir, name))));
  const hasScripts = existsSync(join(RIG_SCRIPTS, 'rig'));
  const parts = ['bin/rigd', 'older/kubelet', 'rootfs-base', 'template/containerd', 'id_ed25519'];
  const unbuilt = parts.filter((part) => !existsSync(join(RIG, part)));
  return [
    ...(process.getuid?.() === 0 ? [] : ['root: the rig creates namespaces, cgroups and mounts']),
    ...(missing.length ? [`programs in PATH: ${missing.join(', ')}`] : []),
    ...(hasScripts ? [] : [`the scripts of the rig: ${RIG_SCRIPTS}/rig not found (set RIG_SCRIPTS)`]),
    ...(unbuilt.length
      ? [
          `the files of the rig: ${unbuilt.join(', ')} not found in ${RIG} (run RIG=${RIG} ${RIG_SCRIPTS}/build, or set RIG)`,
        ]
      : lackOfDisk()),
  ];
}

/** The hosts share this file system, and their kubelets report disk pressure if less than 15 % of it is free. */
function lackOfDisk(): readonly string[] {
  const { blocks, bavail, bsize } = statfsSync(RIG);
  const forHosts = 8e9;
  const gigabytes = Math.ceil(((0.15 * blocks - bavail) * bsize + forHosts) / 1e9);
  return gigabytes > 0 ? [`${gigabytes} GB more free space in ${RIG}: kubelets evict pods below 15 %`] : [];
}
