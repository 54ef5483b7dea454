import { type ChildProcess, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { afterAll, beforeAll, expect, onTestFinished } from 'vitest';
import { textAt } from '../../src/util/json.ts';
import { type ApiClient, apiClient } from '../world/api-client.ts';
import { identityIn } from '../world/identity.ts';
import { freePorts } from '../world/ports.ts';
import { eventually } from '../world/world.ts';
import { chartArchive } from './charts.ts';
import { bootstrap } from './cli.ts';
import { reusedProcess } from './reused-process.ts';
import { needTool } from './tools.ts';
import { withoutProtections } from './without-protections.ts';
import { BROKEN, startStatusWriter, workloadStatus } from './workload-status.ts';

export const hasChartTools = (): boolean => needTool('etcd') && needTool('kube-apiserver') && needTool('helm');

interface ApiOptions {
  /** The settings of the first rendering. */
  readonly spec?: (directory: { write(name: string, content: string | Buffer): void }) => object;
  /** Runs before the servers start. */
  readonly afterInit?: () => void;
  /** More flags of kube-apiserver. */
  readonly flags?: object;
  /** Runs the real scheduler and these controllers instead of their stand-in. */
  readonly controllers?: readonly string[];
  /** Turns a spec into the cluster file, except for `init`. Default: `withoutProtections`. */
  readonly fileOf?: (spec: object) => object;
}

/**
 * The real etcd and kube-apiserver on loopback, with a cluster directory for `apply --objects`. No pod runs: a stand-in for the controllers
 * and the kubelet only writes the status of workloads and Jobs.
 */
export function realApi({
  spec = () => ({}),
  flags = {},
  afterInit,
  controllers,
  fileOf = withoutProtections,
}: ApiOptions = {}) {
  const dir = mkdtempSync(join(tmpdir(), 'bootstrap-api-'));
  const program = reusedProcess(dir);
  const servers: ChildProcess[] = [];
  let api: ApiClient;
  let base = {};
  let stopStatusWriter = () => {};
  const write = (name: string, content: string | Buffer) => {
    mkdirSync(dirname(join(dir, name)), { recursive: true });
    writeFileSync(join(dir, name), content);
  };
  const writeSpec = (spec: object, toFile: typeof fileOf) =>
    write('cluster.yaml', JSON.stringify(toFile({ ...base, ...spec }), null, 1));
  const setSpec = (spec: object) => writeSpec(spec, fileOf);
  // biome-ignore lint/suspicious/noExplicitAny: any object of the API
  const get = async (path: string): Promise<any> => {
    const { status, body } = await api.request(path, { timeoutMs: 30_000 });
    return status === 200 ? body : undefined;
  };
  const send = (method: string, path: string, body = {}) =>
    api.request(path, {
      method,
      // Node would send the body of a DELETE without its length
      ...(method !== 'DELETE' && { body }),
      timeoutMs: 30_000,
      ...(method === 'PATCH' && { type: 'application/merge-patch+json' }),
    });

  beforeAll(async () => {
    const [client, peer, port = 0] = await freePorts(3);
    base = {
      kubernetesVersion: 'v1.34.3',
      controlPlaneEndpoint: `localhost:${port}`,
      // `history` connects over SSH, and the node's address is made up
      nodes: [{ name: 'cp1', addresses: ['192.0.2.11'], taints: [], ssh: { host: '127.0.0.1', port: 1 } }],
      apiServer: { bindPort: port, extraArgs: { 'bind-address': '127.0.0.1' } },
    };
    writeSpec(spec({ write }), withoutProtections);
    expect(bootstrap(dir, 'init')).toMatchObject({ status: 0 });
    afterInit?.();
    const start = (program: string, flags: Readonly<Record<string, unknown>>) =>
      servers.unshift(
        spawn(
          program,
          Object.entries(flags).map(([name, value]) => `--${name}=${value}`),
          // with two processors, Go would wake the second one for each request
          { cwd: dir, stdio: 'ignore', env: { ...process.env, GOMAXPROCS: '1' } },
        ),
      );
    const etcd = `http://127.0.0.1:${client}`;
    start('etcd', {
      'data-dir': '.etcd',
      'listen-client-urls': etcd,
      'advertise-client-urls': etcd,
      'listen-peer-urls': `http://127.0.0.1:${peer}`,
    });
    const pki = 'nodes/cp1/etc/kubernetes/pki';
    start('kube-apiserver', {
      'advertise-address': '192.0.2.11',
      'allow-privileged': true,
      'authorization-mode': 'RBAC',
      'bind-address': '127.0.0.1',
      'client-ca-file': 'pki/ca.crt',
      // otherwise it would connect to the addresses of Services
      'disable-admission-plugins': 'MutatingAdmissionWebhook,ValidatingAdmissionWebhook',
      'enable-aggregator-routing': true,
      'endpoint-reconciler-type': 'none',
      'etcd-servers': etcd,
      'secure-port': port,
      'service-account-issuer': 'https://kubernetes.default.svc',
      'service-account-key-file': `${pki}/sa.pub`,
      'service-account-signing-key-file': `${pki}/sa.key`,
      'service-cluster-ip-range': '10.96.0.0/12',
      'tls-cert-file': `${pki}/apiserver.crt`,
      'tls-private-key-file': `${pki}/apiserver.key`,
      ...flags,
    });
    const identity = identityIn(join(dir, 'super-admin.conf'));
    api = apiClient('localhost', port, identity);
    const isReady = async () => (await api.request('/readyz').catch(() => undefined))?.status === 200;
    await eventually('the API server is ready', isReady, 120);
    await send('POST', '/api/v1/nodes', { metadata: { name: 'cp1' } });
    if (!controllers) {
      stopStatusWriter = startStatusWriter(port, identity);
      return;
    }

    const asAdmin = { kubeconfig: 'super-admin.conf', 'leader-elect': false, 'secure-port': 0 };
    start('kube-scheduler', asAdmin);
    start('kube-controller-manager', {
      ...asAdmin,
      controllers: controllers.join(),
      'node-monitor-period': '1s',
      'pvclaimbinder-sync-period': '1s',
    });
  }, 180_000);
  afterAll(async () => {
    stopStatusWriter();
    program.stop();
    for (const server of servers) if (server.kill('SIGKILL')) await once(server, 'exit');
    rmSync(dir, { recursive: true, force: true });
  });

  /** Runs `bootstrap`, and returns its output in one line. */
  const run = async (status: number | null, ...args: readonly string[]) => {
    onTestFinished(program.interrupt);
    const result = await program.run(args);
    expect(result.status, result.output).toBe(status);
    return result.output.replace(/\s+/g, ' ');
  };
  return {
    ...{ dir, write, setSpec, get, send, run },
    /** Kills the commands that are running. */
    interrupt: program.interrupt,
    /** For example SIGSTOP, after which etcd hangs. */
    signalEtcd: (signal: NodeJS.Signals) => servers.at(-1)?.kill(signal),
    /** Writes the archive of a chart. @returns its entry for `spec.charts` */
    async chart(name: string, version: string, files: Readonly<Record<string, string>>, more = {}) {
      write(`${name}-${version}.tgz`, await chartArchive(name, version, files));
      return { name, version, chart: `${name}-${version}.tgz`, namespace: 'default', ...more };
    },
    /** The UID of an object; undefined if it is missing or being deleted. */
    async uidOf(path: string): Promise<string | undefined> {
      const { metadata } = (await get(path)) ?? {};
      return metadata?.deletionTimestamp ? undefined : metadata?.uid;
    },
    /** Changes whether the pods of a Deployment in `default` are ready, until it is changed again. */
    async setReady(name: string, isReady: boolean) {
      const path = `/apis/apps/v1/namespaces/default/deployments/${name}`;
      const status = workloadStatus(isReady ? '' : BROKEN, 1, (await get(path))?.metadata.generation);
      await send('PATCH', `${path}/status`, { status });
    },
    apply: (status: number | null = 0, ...more: readonly string[]) =>
      run(status, 'apply', '--objects', '--yes', ...more),
    plan: (status: number, ...more: readonly string[]) => run(status, 'apply', '--objects', '--dry-run', ...more),
    /** The status of each revision of a release, according to Helm. */
    history(namespace: string, release: string): readonly string[] {
      const args = [
        'history',
        release,
        '--namespace',
        namespace,
        '--kubeconfig',
        'super-admin.conf',
        '--output',
        'json',
      ];
      const { stdout } = spawnSync('helm', args, {
        cwd: dir,
        encoding: 'utf8',
        env: { ...process.env, KUBECACHEDIR: join(dir, '.cache') },
      });
      return JSON.parse(stdout || '[]').map((each: never) => textAt(each, 'status'));
    },
  };
}
