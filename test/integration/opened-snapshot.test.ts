import { spawnSync } from 'node:child_process';
import { existsSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { pathOf } from '../support/bucket.ts';
import { emptyDir } from '../support/cli.ts';
import { startContainerd } from '../support/real-containerd.ts';
import { done, HAS_TOOLS, TIMEOUT_MS } from '../support/rollout-faults.ts';
import { running } from '../support/running.ts';
import { leftOut, needTool } from '../support/tools.ts';
import { run } from '../world/commands.ts';
import { damage, mark, marksOn, takeScheduledSnapshot } from '../world/damage.ts';
import { eventually, startWorld, type World } from '../world/world.ts';

// @module-tag slow: 60 s
const TOOLS = ['containerd', 'kube-apiserver', 'kubectl', 'systemd-analyze', 'unshare', 'ip'] as const;
const MAY_UNSHARE = spawnSync('unshare', ['--net', '--pid', '--fork', '--mount-proc', 'true']).status === 0;
if (!MAY_UNSHARE) leftOut('run as root to test opened snapshots');

/**
 * Stand-ins for the transient service. Like systemd, they give it a network namespace, kill all its processes when it ends, and then run
 * ExecStopPost. Process 1 has the network of the node. The rig tests the real systemd.
 */
const SERVICE = {
  'systemd-run': `#!/bin/sh
unit=$BOOTSTRAP_NODE_ROOT/open.service
while [ "$1" != /bin/sh ]; do case $1 in ExecStopPost=*) post=\${1#*=} ;; esac; shift; done
{
  unshare --pid --fork --mount-proc --kill-child sh -c 'unshare --net sh -c "ip link set lo up && exec \\"\\$@\\"" sh "$@"; :' sh "$@" &
  echo $! >"$unit"
  wait
  $post
  rm "$unit"
} </dev/null >/dev/null 2>&1 &
until [ -s "$unit" ]; do sleep 0.05; done
`,
  systemctl: `#!/bin/sh
unit=$BOOTSTRAP_NODE_ROOT/open.service
case $* in
  'is-active bootstrap-open.service') [ -e "$unit" ] ;;
  'stop bootstrap-open.service') kill -KILL "$(cat "$unit")"; while [ -e "$unit" ]; do sleep 0.05; done ;;
  *) exec '${fileURLToPath(new URL('../world/bin/systemctl', import.meta.url))}' "$@" ;;
esac
`,
};

/** Debian's etcd is too old for some flags. */
const ETCD = `#!/bin/sh
for a; do shift; case $a in --unsafe-no-fsync* | --feature-gates=* | --watch-progress-* | --experimental-watch-*) ;; *) set -- "$@" "$a" ;; esac; done
exec etcd "$@"
`;

describe.runIf(HAS_TOOLS && TOOLS.every(needTool) && MAY_UNSHARE)(
  'with the real containerd and kube-apiserver',
  { timeout: TIMEOUT_MS },
  () => {
    let world: World;
    let containerd: Awaited<ReturnType<typeof startContainerd>>;
    let etcdImage = '';
    const programs: Record<string, string> = {};
    const bootstrap = (status: number, ...args: readonly string[]) => run(world.dir, args, { status });
    const at = (path: string) => join(world.node('cp1').root, path);
    const install = (name: string, text: string) => writeFileSync(at(`usr/bin/${name}`), text, { mode: 0o755 });
    const leftovers = () => [
      ...['snapshots', 'images']
        .map((name) => at(`var/lib/bootstrap/${name}`))
        .filter(existsSync)
        .flatMap((path) => readdirSync(path)),
      ...containerd.ctr('containers', 'ls', '-q').split('\n').filter(Boolean),
    ];

    beforeAll(async () => {
      containerd = await startContainerd();
      world = await startWorld({ nodes: 1, version: 'v1.33.4', whenOver: () => {} });
      world.clusterFile({ etcd: { backup: {} } });
      bootstrap(0, 'init');
      bootstrap(0, 'apply', '--yes');
      await mark(world, 'a');
      // from now on, only the image has them
      for (const name of ['etcd', 'etcdctl', 'etcdutl']) {
        programs[name] = name === 'etcd' ? ETCD : (world.node('cp1').read(`usr/bin/${name}`) ?? '');
        rmSync(at(`usr/bin/${name}`));
      }
      for (const [name, text] of Object.entries({ ...SERVICE, ctr: containerd.script })) install(name, text);
      writeFileSync(at('proc/meminfo'), 'MemTotal: 8000000 kB\nMemAvailable: 4000000 kB\n');
      etcdImage = /image: (\S+)/.exec(world.node('cp1').manifests()['etcd.yaml'] ?? '')?.[1] ?? '';
      const apiServer = { 'kube-apiserver': `#!/bin/sh\nexec ${pathOf('kube-apiserver')} "$@"\n` };
      for (const version of ['v1.33.4', 'v1.34.3'])
        containerd.addImage(`registry.k8s.io/kube-apiserver:${version}`, apiServer);
    }, TIMEOUT_MS);
    afterAll(async () => {
      await world?.stop();
      await containerd?.stop();
    });

    test('an error quotes why containerd cannot provide the programs of etcd', () => {
      expect(() => takeScheduledSnapshot(world.node('cp1'))).toThrow(/not available \(ctr: image .*etcd.* not found/);
    });

    test('the programs come from the image, several times in a row and while etcd crashes', async () => {
      containerd.addImage(etcdImage, programs);
      for (let i = 0; i < 3; i++) takeScheduledSnapshot(world.node('cp1'));
      await mark(world, 'b');
      await damage([world.node('cp1')]);
      bootstrap(0, 'recover', '--yes');
      expect([await marksOn(world), leftovers()]).toEqual([['a'], []]);
    });

    test('they come from its layers if it cannot be mounted', () => {
      const isRestorable = () => !existsSync(at('var/lib/bootstrap/unrestorable'));
      const fails = emptyDir();
      writeFileSync(join(fails, 'mount'), '#!/bin/sh\nexit 32\n', { mode: 0o755 });
      takeScheduledSnapshot(world.node('cp1'), `${fails}:${process.env['PATH']}`);
      expect([isRestorable(), leftovers()]).toEqual([true, []]);
    });

    test('`etcd open` serves a snapshot read-only, and deletes everything after Ctrl-C', async () => {
      bootstrap(0, 'etcd', 'snapshot', '--out', 'one.db');
      await mark(world, 'c');
      const open = running(world.dir, 'etcd', 'open', 'one.db', '-o', 'json');
      expect(await open.says(/"kubeconfig": "(.*)"/), open.said()).toBe(true);
      const [, kubeconfig = ''] = /"kubeconfig": "(.*)"/.exec(open.said()) ?? [];
      const kubectl = (...args: readonly string[]) =>
        spawnSync('kubectl', ['--kubeconfig', kubeconfig, '--cache-dir', at('cache'), ...args], { encoding: 'utf8' });
      expect(kubectl('get', 'configmaps').stdout.match(/mark-./g)).toEqual(['mark-a']);
      expect(kubectl('delete', 'configmap', 'mark-a').stderr).toContain('Forbidden');
      expect(bootstrap(76, 'etcd', 'open', 'one.db').stderr).toContain('already open');
      open.signal('SIGINT');
      await done(open);
      expect([existsSync(kubeconfig), leftovers(), await marksOn(world)]).toEqual([false, [], ['a', 'c']]);
    });

    test('`upgrade --rehearse` starts the next version on a new snapshot, or shows why it does not start', async () => {
      const rehearse = ['upgrade', '--to', 'v1.34.3', '--rehearse'];
      const [before, tag] = [
        world.node('cp1').pods(),
        `--set=spec.etcd.local.imageTag=${etcdImage.replace(/.*:/, '')}`,
      ];
      expect(bootstrap(0, ...rehearse, tag).stdout).toMatch(/stored objects can be listed/);
      const missing = '--set=spec.apiServer.extraArgs.audit-policy-file=/etc/ssl/certs/missing.yaml';
      expect(bootstrap(2, ...rehearse, tag, missing).stdout).toMatch(/kube-apiserver has exited: .*missing\.yaml/s);
      await eventually('nothing is left', () => !leftovers().length);
      expect(world.node('cp1').pods()).toEqual(before);
    });
  },
);
