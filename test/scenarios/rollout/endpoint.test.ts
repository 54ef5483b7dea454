import { cpSync, mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, describe, expect, test } from 'vitest';
import { emptyDir } from '../../support/cli.ts';
import { needTool } from '../../support/tools.ts';
import { run, servedNames, sharedWorld, TIMEOUT_MS } from '../../world/commands.ts';
import { textAt } from '../../world/json.ts';
import { eventually, startWorld } from '../../world/world.ts';

// @module-tag slow: 90 s
const CLUSTER_INFO = '/api/v1/namespaces/kube-public/configmaps/cluster-info';
const LEASE = '/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases';

describe.runIf(needTool('etcd') && needTool('sshd') && needTool('openssl'))(
  'the control-plane endpoint of a running cluster',
  { timeout: TIMEOUT_MS },
  () => {
    const given = sharedWorld(1);
    const copy = mkdtempSync(join(tmpdir(), 'bootstrap-copy-'));
    afterAll(() => rmSync(copy, { recursive: true, force: true }));
    const former = () => `localhost:${given().endpointPort}`;
    const next = () => `127.0.0.2:${given().endpointPort}`;
    const apply = (status = 0, ...args: readonly string[]) => run(given().dir, ['apply', '--yes', ...args], { status });
    const flat = (text: string) => text.replaceAll(/\n {9}(?=\S)/g, ' ');
    /** Restarts the kubelet of a worker; whether the API hears of it again. */
    const comesBack = async (name: string): Promise<boolean> => {
      await given().node(name).ssh('systemctl restart kubelet');
      const since = Date.now();
      const isHeard = async () => {
        const { body } = await given().api('cp1').request(`${LEASE}/${name}`);
        return Date.parse(textAt(body, 'spec', 'renewTime')) > since;
      };
      return eventually('a heartbeat', isHeard, 10).then(
        () => true,
        () => false,
      );
    };

    test('a worker that uses the old endpoint can still connect after its kubelet restarts', async () => {
      apply();
      await given().join('w1');
      expect(await comesBack('w1')).toBe(true);
      // as a colleague or a pipeline has it: nothing but pki/ from before
      cpSync(join(given().dir, 'pki'), join(copy, 'pki'), { recursive: true });
      given().clusterFile({ controlPlaneEndpoint: next() });
      const plan = run(given().dir, ['plan'], { status: 2 });
      expect(flat(plan.stdout)).toContain(
        `endpoint ${former()} stays in the certificates (current: ${next()}): w1 uses it`,
      );
      apply();
      expect(await servedNames(given())).toMatch(/DNS:localhost.*127\.0\.0\.2/);
      expect(await comesBack('w1')).toBe(true);
    });

    test('the old endpoint stays valid for a worker that uses it, whichever copy of the cluster directory is applied', async () => {
      const { dir } = given();
      for (const name of readdirSync(dir)) {
        if (name === 'cluster.yaml' || name.startsWith('ssh_config')) cpSync(join(dir, name), join(copy, name));
      }
      const { stderr } = run(copy, ['apply', '--yes'], { status: 0 });
      expect(flat(stderr)).toContain(`${former()} stays in the certificates (current: ${next()}): w1 uses it`);
      expect(await servedNames(given())).toMatch(/DNS:localhost.*127\.0\.0\.2/);
      expect(await comesBack('w1')).toBe(true);
      expect(readFileSync(join(copy, 'pki/endpoints.json'), 'utf8')).toBe(
        readFileSync(join(dir, 'pki/endpoints.json'), 'utf8'),
      );
      // each has issued certificates of its own
      apply();
    });

    test('control-plane nodes cannot roll back to a revision that lacks an endpoint in use', () => {
      const { stderr } = run(given().dir, ['rollback', '--yes', '--to', '1'], { status: 76 });
      expect(stderr).toContain(
        `cp1: clients connect to the API at ${next()}, and its certificate would no longer be valid`,
      );
    });

    test('the old endpoint is not removed while a worker uses it, and status shows its clients', () => {
      const { stdout } = run(given().dir, ['status'], { status: 0 });
      expect(flat(stdout)).toContain(`${former()} stays in the certificates (current: ${next()}): w1 uses it`);
      expect(stdout).toContain('No problems found.');
      expect(apply(76, '--drop-endpoint', 'localhost').stderr).toContain('w1: its kubelet uses it');
      expect(apply(64, '--drop-endpoint', 'else.example.com').stderr).toContain(`old endpoints: ${former()}`);
    });

    test('new workers use the new endpoint, and the commands in the plan switch existing workers to it', async () => {
      const w2 = await given().join('w2');
      expect(w2.read('/etc/kubernetes/kubelet.conf')).toContain(`server: https://${next()}\n`);
      const { stdout } = run(given().dir, ['plan'], { status: 0 });
      const [, server = '', lines = ''] =
        /new=(\S+)\n +for node in w1; do ssh root@\$node "([^"]*)"; done/.exec(stdout) ?? [];
      const { root, ssh } = given().node('w1');
      await ssh(lines.replaceAll('$new', server).replaceAll('/etc/kubernetes', join(root, 'etc/kubernetes')));
      expect(await comesBack('w1')).toBe(true);
      expect(flat(run(given().dir, ['plan'], { status: 0 }).stdout)).toContain('no known client uses it');
    });

    test('clients are not switched to an endpoint that no control-plane node can connect to', async () => {
      const host = await given().host('node01');
      given().clusterFile({ controlPlaneEndpoint: next() });
      apply();
      expect(await comesBack('node01')).toBe(true);
      const kubeconfig = host.read('/etc/kubernetes/kubelet.conf');
      const joining = async () => (await given().api('cp1').request(CLUSTER_INFO)).text;
      const info = await joining();
      given().clusterFile({ controlPlaneEndpoint: '127.0.0.2:1' });
      expect(apply(76).stderr).toContain(
        'error: no control-plane node can connect to the API at 127.0.0.2:1, so clients are not switched to it:\n  cp1: connection refused',
      );
      expect(host.read('/etc/kubernetes/kubelet.conf')).toBe(kubeconfig);
      expect(await joining()).toBe(info);
      given().clusterFile({ controlPlaneEndpoint: next() });
      apply(0, '--drop-endpoint', '127.0.0.2:1');
    });

    test('a dropped endpoint is removed from the certificates', async () => {
      apply(0, '--drop-endpoint', former());
      expect(await servedNames(given())).not.toContain('localhost');
      expect([await comesBack('w1'), await comesBack('w2')]).toEqual([true, true]);
      expect(run(given().dir, ['plan'], { status: 0 }).stdout).toMatch(/^nothing to do: /);
      expect(run(given().dir, ['status'], { status: 0 }).stdout).not.toContain('localhost');
    });

    describe('an endpoint that a worker uses', () => {
      const send = (place: string) => {
        const { root, ssh } = given().node('w1');
        return ssh(`sed -i 's|server: .*|server: https://${place}|' ${join(root, 'etc/kubernetes/kubelet.conf')}`);
      };

      test('stays in the certificates even if it was listed only in certSANs and is removed from that list', async () => {
        const places = [former(), `127.0.0.3:${given().endpointPort}`];
        const certSANs = ['127.0.0.1', 'localhost', '127.0.0.3'];
        given().clusterFile({ controlPlaneEndpoint: next(), apiServer: { certSANs } });
        apply();
        await send(places[0] ?? '');
        expect(await comesBack('w1')).toBe(true);
        given().clusterFile({ controlPlaneEndpoint: next(), apiServer: { certSANs: ['127.0.0.1', '127.0.0.3'] } });
        expect(flat(apply().stderr)).toContain(
          `endpoint ${former()} stays in the certificates (current: ${next()}): w1 `,
        );
        await send(places[1] ?? '');
        expect(await comesBack('w1')).toBe(true);
        // also where certificates are renewed before the next edit is applied
        given().clusterFile({ controlPlaneEndpoint: next() });
        const { stdout } = run(given().dir, ['certs', 'renew', '--apply', '--yes'], { status: 0 });
        expect(stdout).toMatch(/^cp1 is at revision \d+/);
        expect(stdout).not.toContain('API object');
        expect(await servedNames(given())).toContain('127.0.0.3');
        expect(await comesBack('w1')).toBe(true);
      });

      test('is a problem if it leads to no API server', async () => {
        await send('elsewhere.example.com:6443');
        expect(await comesBack('w1')).toBe(false);
        const { stdout } = run(given().dir, ['status'], { status: 2 });
        expect(stdout).toMatch(/^error +the kubelet of w1 cannot connect to the API$/m);
      });
    });
  },
);

test.runIf(needTool('etcd') && needTool('sshd') && needTool('openssl'))(
  'an endpoint that a different copy of the directory has applied stays in the certificates, also while the API is down',
  { timeout: TIMEOUT_MS },
  async () => {
    const world = await startWorld({ nodes: 1 });
    run(world.dir, ['init'], { status: 0 });
    const other = emptyDir();
    cpSync(world.dir, other, { recursive: true });
    run(other, ['apply', '--yes'], { status: 0 });
    rmSync(join(world.node('cp1').root, 'etc/kubernetes/manifests/kube-apiserver.yaml'));
    await eventually('the API is down', () =>
      servedNames(world).then(
        (names) => !names,
        () => true,
      ),
    );
    world.clusterFile({ controlPlaneEndpoint: `127.0.0.2:${world.endpointPort}` });
    run(world.dir, ['user-data'], { status: 0 });
    run(world.dir, ['apply', '--yes'], { status: 0 });
    expect(await servedNames(world)).toMatch(/DNS:localhost.*127\.0\.0\.2/);
  },
);
