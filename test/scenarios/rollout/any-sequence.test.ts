import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { SEED, seededRandom } from '../../support/random.ts';
import { needTool } from '../../support/tools.ts';
import { run, sharedWorld, TIMEOUT_MS } from '../../world/commands.ts';

const { STEPS = '1' } = process.env;
const SIZES = [1, 3, 5];
const MINUTES_EACH = 2;

// @module-tag slow: 45 s
const given = sharedWorld(5);

/** `BOOTSTRAP_SEED=4711 STEPS=20 npm run vitest -- any-sequence` runs a different and longer sequence. */
test.runIf(needTool('etcd') && needTool('sshd') && needTool('openssl'))(
  `after any sequence of changes and failures, \`apply\` restores the control-plane nodes in the cluster file, and no write is lost (BOOTSTRAP_SEED=${SEED})`,
  { timeout: TIMEOUT_MS + Number(STEPS) * MINUTES_EACH * 60_000 },
  async () => {
    const world = given();
    const random = seededRandom();
    const number = (below: number) => Math.floor(random() * below);
    const [any] = [<T>(all: readonly T[]): T => all[number(all.length)] as T];
    const shuffled = () => world.names.map((name) => ({ name, at: number(1e6) })).sort((a, b) => a.at - b.at);
    const wiped = async (name: string, ...paths: readonly string[]) => {
      await world.node(name).kill();
      for (const path of paths) rmSync(join(world.node(name).root, path), { recursive: true, force: true });
      await world.node(name).start();
    };
    const names = { now: ['cp1', 'cp2', 'cp3'] };
    const applied = (what: string) => {
      const left = world.names.filter((name) => !names.now.includes(name));
      world.clusterFile({ nodes: Object.fromEntries(left.map((name) => [name, null])) });
      const outputOf = (args: readonly string[]) => run(world.dir, args, { status: 0 }).stdout;
      outputOf(['apply', '--yes']);
      expect(outputOf(['plan']), what).toContain('nothing to do');
      expect(outputOf(['status']), what).toContain(
        names.now.length === 1 ? 'No problems found' : `${names.now.length} of`,
      );
    };
    applied('the first boot');
    const writer = world.writer();
    const story: string[] = [];
    let mayFail = false;
    // the balancer keeps sending clients to the API server of a removed node, until it has checked it twice
    let left = 0;
    for (let step = 0; step < Number(STEPS); step += 1) {
      const one = any(names.now);
      const what = any(names.now.length > 1 ? ['nodes', 'disk', 'power'] : ['nodes', 'power']);
      if (what === 'nodes') {
        // one that stays is needed to reach the others
        const staying = any(names.now);
        const others = shuffled().flatMap(({ name }) => (name === staying ? [] : name));
        const next = [staying, ...others.slice(0, any(SIZES) - 1)];
        // a machine that has been in the cluster comes back as a new one
        for (const name of next.filter((each) => !names.now.includes(each)))
          await wiped(name, 'var/lib/etcd', 'var/lib/bootstrap', 'etc/kubernetes', 'var/lib/kubelet');
        left += names.now.filter((name) => !next.includes(name)).length;
        names.now = world.names.filter((name) => next.includes(name));
      } else {
        mayFail ||= names.now.length === 1;
        await wiped(one, ...(what === 'disk' ? ['var/lib/etcd'] : []));
      }
      story.push(what === 'nodes' ? names.now.join(' ') : `${what} of ${one}`);
      applied(story.join(', then '));
    }
    const { lost, failed, errors } = writer.stop();
    expect([lost, mayFail ? 0 : Math.max(0, failed - left)], [...story, ...errors].join('\n')).toEqual([0, 0]);
  },
);
