import { spawnSync } from 'node:child_process';
import { mkdirSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { emptyDir } from '../support/cli.ts';

const SCRIPT = new URL('../../templates/node/probe.sh', import.meta.url).pathname;
const UID = '0a1b2c3d-1111-2222-3333-444455556666';
const OTHER = 'ffffffff-1111-2222-3333-444455556666';

interface Process {
  readonly cgroup: string;
  readonly isHostNetwork?: boolean;
}

/** Runs the script on a node with these processes. Its bash opens no connection: it responds to the node, and fails in a pod. */
function probe(processes: readonly Process[], preferred = '', nsenter = 'shift; IN_POD=1 exec "$@"'): string {
  const root = emptyDir();
  for (const [i, { cgroup, isHostNetwork }] of processes.entries()) {
    const dir = join(root, 'proc', String(i + 1));
    mkdirSync(join(dir, 'ns'), { recursive: true });
    writeFileSync(join(dir, 'cgroup'), `${cgroup}\n`);
    symlinkSync(isHostNetwork ? '/proc/self/ns/net' : '/dev/null', join(dir, 'ns', 'net'));
  }
  const programs = { nsenter, bash: '[ -z "$IN_POD" ] && echo 6f 6b || echo rejected' };
  for (const [name, text] of Object.entries(programs))
    writeFileSync(join(root, name), `#!/bin/sh\n${text}\n`, { mode: 0o755 });
  const env = { PATH: root, BOOTSTRAP_NODE_ROOT: root };
  return spawnSync('/bin/sh', [SCRIPT, 'probe', preferred, '/dev/udp/127.0.0.1/1=x'], { env, encoding: 'utf8' }).stdout;
}

const podCgroup = (uid: string): Process => ({ cgroup: `0::/kubepods/burstable/pod${uid}/12ab` });
const slice = `pod${UID.replaceAll('-', '_')}.slice`;

test.each([
  `0::/kubepods.slice/kubepods-burstable.slice/kubepods-burstable-${slice}/cri-containerd-12ab.scope`,
  `0::/kubepods.slice/kubepods-${slice}/crio-12ab.scope/container`,
  `0::/system.slice/containerd.service/kubepods-besteffort-${slice}:cri-containerd:12ab`,
  `5:rdma:/\n4:memory:/kubepods/besteffort/pod${UID}/12ab\n0::/`,
])('a pod connects first, and the node only if that fails: %j', (cgroup) => {
  expect(probe([{ cgroup }])).toBe(`pod\t${UID}\n0\trejected\t6f 6b\nend\n`);
});

test('a preferred pod is used if it exists, otherwise any other', () => {
  expect(probe([podCgroup(OTHER), podCgroup(UID), podCgroup(OTHER)], `1234,${UID}`)).toContain(`pod\t${UID}\n`);
  expect(probe([podCgroup(OTHER)], UID)).toContain(`pod\t${OTHER}\n`);
});

test('the node itself connects if no pod has its own network, or nsenter does not work', () => {
  const others = [{ ...podCgroup(UID), isHostNetwork: true }, { cgroup: '0::/system.slice/docker-12ab.scope' }];
  expect(probe(others)).toBe('0\t6f 6b\nend\n');
  expect(probe([podCgroup(UID)], '', 'exit 127')).toBe('0\t6f 6b\nend\n');
});
