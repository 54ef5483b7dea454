import { describe, expect, test } from 'vitest';
import { recordsIn } from '../../src/machines/node-script.ts';
import { pullProblem, runtimeFindings } from '../../src/rollout/runtime.ts';
import { NODE_SCRIPT } from '../support/node-box.ts';
import { LOGIN } from '../support/registry.ts';
import { unprotectedFile } from '../support/spec.ts';
import { needTool } from '../support/tools.ts';
import { canHaveNetwork, startNetwork } from './company-network.ts';

// @module-tag slow: 50 s

const addon = (...images: readonly string[]) => `apiVersion: v1
kind: Pod
metadata: {name: app, namespace: default}
spec: {containers: ${JSON.stringify(images.map((image, i) => ({ name: `app-${i}`, image })))}}
`;

/** A network with a cluster directory. */
async function withCluster(spec: string) {
  const network = await startNetwork();
  const setSpec = (text: string) =>
    network.write('cluster/cluster.yaml', unprotectedFile(`nodes: [{name: cp1, addresses: [10.0.0.11]}]\n${text}`));
  setSpec(spec);
  network.must(network.bootstrap('init'));
  const images = network.must(network.bootstrap('images', 'list')).stdout.trim().split('\n');
  return { ...network, setSpec, images };
}

describe.runIf(canHaveNetwork())('with the real containerd, skopeo and docker-registry', { timeout: 600_000 }, () => {
  test("after `images mirror`, a new node needs no public registry, and the user's own mirror still works", async () => {
    const network = await withCluster('registryMirrors:\n  docker.io: harbor.test:8443 # a pull-through cache');
    const { must, run, bootstrap, pull } = network;
    const apps = ['quay.io/team/app:1', 'apps.test:5443/team/app:1'];
    const internet = [await network.startRegistry(443), await network.startRegistry(5443)];
    await network.startRegistry(8443);
    await network.push(...network.images, ...apps, 'harbor.test:8443/library/web:1');
    network.write('cluster/addons/app.yaml', addon(...apps));
    must(bootstrap('images', 'mirror', 'harbor.test:8443/k8s'));
    await Promise.all(internet.map(({ stop }) => stop()));

    must(['ip', 'address', 'add', '10.0.0.11/32', 'dev', 'lo']);
    const { stdout } = run(bootstrap('preflight', '--set', 'spec.transport=local', '--trust-cluster-file'));
    expect(stdout).toContain('cp1');
    expect(stdout).not.toMatch(/quay\.io|apps\.test/);

    await network.bootNode(true);
    const [, pause = ''] = /sandbox_image = "(.*)"/.exec(must(['containerd', 'config', 'dump']).stdout) ?? [];
    expect(pause).toMatch(/^harbor.test:8443\/k8s\/pause:/);
    for (const image of [pause, ...apps, 'docker.io/library/web:1']) expect(await pull(image), image).toBe('');
  });

  test('`bundle create` reports an image that does not exist for its architecture', async () => {
    const { run, bootstrap, startRegistry, push, images, write } = await withCluster('');
    await startRegistry(443);
    await push(...images, 'quay.io/team/old:1');
    write('cluster/addons/app.yaml', addon('quay.io/team/old:1'));
    expect(run(bootstrap('bundle', 'create', 'offline.tar', '--arch', 'arm64')).stderr).toMatch(
      /team\/old.*(amd64|arm64)/s,
    );
  });

  test("a node pulls with a login, a private CA and plain HTTP, and keeps the machine's own settings", async () => {
    const network = await withCluster('');
    const { must, bootstrap, pull, write, read } = network;
    await network.startRegistry(8443, { hasLogin: true });
    await network.startRegistry(5000, { isPlain: true });
    await network.push('harbor.test:8443/hub/library/web:1', 'apps.test:5000/team/app:1');
    write('cluster/company.crt', read('ca.crt'));
    write('cluster/own.toml', 'oom_score = 7\n[plugins."io.containerd.grpc.v1.cri"]\nmax_concurrent_downloads = 9\n');
    network.setSpec(`containerd: {config: own.toml}
registries:
  docker.io: {mirrors: ["https://harbor.test:8443/hub"], caFile: company.crt, credentials: harbor}
  apps.test:5000: {plainHTTP: true}`);
    const login = (password: string) =>
      must(bootstrap('images', 'login', 'harbor', '--username', LOGIN.user), password);
    /** What `apply` reports for this check of the node. */
    const problems = async (check: string, image: string) =>
      [pullProblem(check, image, await pull(image)) ?? []].flat();
    const probe = 'harbor.test:8443/hub/library/bootstrap:bootstrap-check';

    login(LOGIN.password);
    const containerd = await network.bootNode(false);
    for (const image of ['docker.io/library/web:1', 'apps.test:5000/team/app:1'])
      expect(await pull(image), image).toBe('');
    const { stdout } = must(['containerd', '--config', '/run/containerd-bootstrap.toml', 'config', 'dump']);
    for (const setting of ['oom_score = 7', 'max_concurrent_downloads = 9', '"/var/lib/opt"', 'SystemdCgroup = true'])
      expect(stdout).toContain(setting);
    expect(read('root/etc/containerd/config.toml')).not.toContain('w0rd');
    expect(await problems('login', probe)).toEqual([]);
    expect(await problems('connect', 'apps.test:8443/a:1')).toEqual([
      expect.stringMatching(/registry apps.test:8443: .*x509/),
    ]);
    expect(await problems('connect', 'apps.test:1/a:1')).toEqual([
      expect.stringMatching(/registry apps.test:1: .*refused/),
    ]);

    await containerd.stop();
    login('wrong');
    await network.bootNode(false);
    expect(await problems('login', probe)).toEqual([expect.stringContaining('harbor.test:8443 rejects the login')]);
  });

  test.runIf(needTool('curl'))(
    'the check of a login does not depend on which projects of Harbor are public',
    async () => {
      const network = await withCluster('');
      const { must, bootstrap, pull, write, read, dir } = network;
      await network.startHarbor(8443);
      await network.startRegistry(5443, { hasLogin: true });
      write('cluster/company.crt', read('ca.crt'));
      network.setSpec(`registries:
  harbor.test:8443: {caFile: company.crt, credentials: harbor}
  apps.test:5443: {caFile: company.crt, credentials: harbor}`);
      write('node.sh', NODE_SCRIPT.complete);
      /** What `apply` reports for a node with an image of this project. Instead of crictl, the test calls containerd. */
      async function check(project: string, hasCurl = true) {
        const repository = `harbor.test:8443/${project}/bootstrap`;
        write('harbor.test', await pull(`${repository}:bootstrap-check`));
        write('apps.test', await pull('apps.test:5443/library/bootstrap:bootstrap-check'));
        const crictl = `case $* in *images) echo ${repository} ;; *' pull '*) cat "${dir}/\${3%%:*}"; exit 1 ;; esac`;
        write('root/usr/bin/crictl', `#!/bin/sh\n${crictl}\n`, 0o755);
        write('root/usr/bin/curl', `#!/bin/sh\nexec ${hasCurl ? 'curl "$@"' : 'false'}\n`, 0o755);
        const { stdout } = must([
          'env',
          `BOOTSTRAP_NODE_ROOT=${dir}/root`,
          'sh',
          'node.sh',
          'check-runtime',
          'unix:///x',
        ]);
        return runtimeFindings(recordsIn(stdout));
      }
      const boot = (password: string) => {
        must(bootstrap('images', 'login', 'harbor', '--username', LOGIN.user), password);
        return network.bootNode(false);
      };

      const containerd = await boot(LOGIN.password);
      for (const project of ['library', 'hub', 'public'])
        expect(await check(project), project).toEqual({ problems: [], unchecked: [] });
      const withoutCurl = await check('library', false);
      expect([withoutCurl.problems, withoutCurl.unchecked.length]).toEqual([[], 2]);

      await containerd.stop();
      await boot('wrong');
      const rejected = ['harbor.test:8443', 'apps.test:5443'].map((host) => `the registry ${host} rejects the login`);
      for (const project of ['library', 'public']) expect((await check(project)).problems, project).toEqual(rejected);
      expect((await check('hub', false)).problems).toEqual([expect.stringContaining(rejected[0] ?? '')]);
    },
  );
});
