import { beforeAll, describe, expect, test } from 'vitest';
import { bootstrap, startBootstrap } from '../support/bootstrap.ts';
import { edit, ensureCluster, type NodeName, toggleLogLevel, waitUntilHealthy } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { filesOn } from '../support/kube.ts';
import { rig } from '../support/rig.ts';
import { until } from '../support/until.ts';

const SCENARIO = 'power cut';

/** Milliseconds to wait after a line in the output of `apply`. */
const MOMENTS = [
  ['while its new files are installed', /One at a time: /, 700],
  ['after its new files are installed', /files? installed/, 0],
] as const;

describe('a control-plane node loses power between activation and confirmation', { timeout: 15 * 60_000 }, () => {
  beforeAll(ensureCluster);

  test.for(MOMENTS)(
    '%s: after the reboot, the node has either the complete old or the complete new revision',
    async ([when, line, wait]) => {
      // one revision with several files: two manifests and the kubelet configuration
      toggleLogLevel('scheduler');
      toggleLogLevel('controllerManager');
      edit({ 'spec.kubelet.config.maxPods': 90 + Math.floor(Math.random() * 1000) });
      const running = startBootstrap('apply', '--yes', '--timeout', '60s', '--confirm-timeout', '5m');
      const [node] = (await running.line(/One at a time: /)).replace(/.*: /, '').split(', ') as [NodeName];
      const old = await filesOn(node);
      await running.line(line);
      await new Promise((resolve) => setTimeout(resolve, wait));
      await rig('kill', node);
      expect([1, 69, 76]).toContain((await running.ended).status);
      await rig('start', node);
      const found = await filesOn(node);
      // the same command then installs the complete new revision, which the files after the power failure are compared with
      await until(
        'the same command succeeds',
        async () => ((await bootstrap('apply', '--yes')).status === 0 ? true : undefined),
        300,
      );
      const wanted = await filesOn(node);
      const changed = [...wanted].filter(([path, digest]) => old.get(path) !== digest).map(([path]) => path);
      expect(changed.length).toBeGreaterThanOrEqual(3);
      const isNew = changed.map((path) => found.get(path) === wanted.get(path));
      const isOld = changed.map((path) => found.get(path) === old.get(path));
      const which = isNew.every(Boolean) ? 'new' : isOld.every(Boolean) ? 'old' : 'mixed';
      figure(SCENARIO, `${when}: after boot the ${changed.length} files are`, which);
      expect(which).not.toBe('mixed');
      await waitUntilHealthy();
    },
  );
});
