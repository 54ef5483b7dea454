import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { quickStartCommands } from '../../support/readme.ts';
import { ROOT, VERSION } from './places.ts';

/** The commands in the first block below a heading of a page. */
export function commandsIn(page: string, heading: string): readonly string[] {
  const [, section = ''] = readFileSync(join(ROOT, page), 'utf8').split(`\n## ${heading}\n`);
  return (/```sh\n(.*?)\n```/s.exec(section)?.[1] ?? '').split(/(?<!\\)\n/);
}

export const QUICK_START = quickStartCommands();

/** Arguments of `init`: the rig's network uses the default subnets, and its hosts share a kernel with cgroup v1. */
export const RIG_SETTINGS =
  '--service-cidr 10.32.0.0/16 --pod-network-cidr 10.245.0.0/16 --set spec.proxy.config.conntrack.maxPerCore=0 --set spec.kubelet.config.failCgroupV1=false';

/** The rig has packages and images of only one version. */
const FOR_RIG = `--kubernetes-version ${VERSION} ${RIG_SETTINGS}`;

/** The rig's own load balancer has 10.99.0.10. */
const ADDRESSES = [
  ['10.0.0.10', '10.99.0.20'],
  ['10.0.0.', '10.99.0.'],
] as const;

export const forRig = (command: string): string =>
  ADDRESSES.reduce(
    (text, [readme, rig]) => text.replaceAll(readme, rig),
    command.startsWith('bootstrap init') ? `${command} ${FOR_RIG}` : command,
  );

/** Output with the addresses of the README, and without the path of this clone. */
export const asInReadme = (output: string): string =>
  ADDRESSES.reduce((text, [readme, rig]) => text.replaceAll(rig, readme), output.replaceAll(ROOT, ''));
