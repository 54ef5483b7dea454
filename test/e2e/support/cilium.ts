import { execFileSync } from 'node:child_process';
import { copyFileSync, existsSync, mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { imageLayout } from './network-images.ts';
import { CLUSTER } from './places.ts';

const CHARTS = process.env['CHARTS'] ?? '/opt/charts';
const CHART = (existsSync(CHARTS) ? readdirSync(CHARTS) : []).findLast((name) => /^cilium-\d.*\.tgz$/.test(name));

/** Why the scenarios with Cilium are skipped; undefined if they can run. */
export function whyCiliumIsMissing(): string | undefined {
  if (!CHART) return `${CHARTS} has no chart of Cilium`;
  const missing = ['cilium', 'operator-generic', 'hubble-relay'].filter((name) => !imageLayout(name));
  return missing.length ? `the rig has no images for ${missing.join(', ')}` : undefined;
}

export const ciliumImage = (name: string, tag = 'rig') => ({
  override: `quay.io/cilium/${name}:${tag}`,
  pullPolicy: 'IfNotPresent',
});

/** The chart's capabilities without SYS_MODULE and SYS_RESOURCE, which the rig's hosts lack. */
const CAPABILITIES = {
  ciliumAgent: 'CHOWN KILL NET_ADMIN NET_RAW IPC_LOCK SYS_ADMIN DAC_OVERRIDE FOWNER SETGID SETUID SYSLOG'.split(' '),
  cleanCiliumState: ['NET_ADMIN', 'SYS_ADMIN'],
};

/** The values for the rig, whose images have no Envoy. */
export const RIG_VALUES = {
  image: ciliumImage('cilium'),
  operator: { image: ciliumImage('operator-generic') },
  hubble: { relay: { image: ciliumImage('hubble-relay') } },
  l7Proxy: false,
  envoy: { enabled: false },
  securityContext: { capabilities: CAPABILITIES },
};

/** Like `withCilium`, with the same chart as another version, and the same agent with the tag `next`. */
export function withNextCilium(version: string) {
  const dir = mkdtempSync(join(tmpdir(), 'cilium-'));
  execFileSync('tar', ['-xzf', join(CHARTS, CHART ?? ''), '-C', dir]);
  execFileSync('helm', ['package', join(dir, 'cilium'), '--version', version, '--destination', CLUSTER]);
  rmSync(dir, { recursive: true });

  const values = { ...RIG_VALUES, image: ciliumImage('cilium', 'next') };
  return { 'spec.networking.cilium': { chart: `cilium-${version}.tgz`, values } };
}

/** Copies the chart into the cluster directory. @returns the changes for `edit` */
export function withCilium(values: object = RIG_VALUES) {
  const chart = CHART ?? '';
  copyFileSync(join(CHARTS, chart), join(CLUSTER, chart));
  const version = chart.slice('cilium-'.length, -'.tgz'.length);
  return { 'spec.networking.plugin': 'cilium', 'spec.networking.cilium': { chart, version, values } };
}
