import { type ChildProcess, spawn } from 'node:child_process';
import { generateKeyPairSync, randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { get } from 'node:https';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { setTimeout as delay } from 'node:timers/promises';
import { listAt, parseJson, textAt } from '../../util/json.ts';
import { expectAll, type Programs } from './programs.ts';
import { type Table, tableOf } from './tables.ts';

/** For `npm run minor-data`: gets the facts that only a running kube-apiserver reveals. */

/**
 * Runs kube-apiserver on the loopback interface of the script's network namespace. Returns its metrics with the default gates, and each
 * API version that it can decode with the resources that it serves if all APIs and gates are enabled.
 * @param candidates API versions to try. The server does not list groups that it only decodes, such as admission.k8s.io.
 */
export async function askApiServer(programs: Programs, candidates: readonly string[]) {
  const { work } = programs;
  const token = randomUUID();
  const { privateKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' });
  writeFileSync(join(work, 'sa.key'), privateKey.export({ type: 'sec1', format: 'pem' }));
  writeFileSync(join(work, 'tokens.csv'), `${token},admin,admin,system:masters\n`);

  const request = (path: string) =>
    new Promise<string>((resolve, reject) => {
      const ca = readFileSync(join(work, 'serving/apiserver.crt'));
      const options = { ca, headers: { authorization: `Bearer ${token}` }, signal: AbortSignal.timeout(30_000) };
      get(`https://127.0.0.1:6443${path}`, options, (response) => {
        if (response.statusCode === 200) resolve(text(response));
        else reject(new Error(`kube-apiserver: GET ${path}: status ${response.resume().statusCode}`));
      }).on('error', reject);
    });

  const children: ChildProcess[] = [];
  function start(program: string, ...args: readonly string[]) {
    const child = spawn(program, args, { cwd: work, env: { PATH: process.env['PATH'] }, stdio: 'pipe' });
    const run = { log: '', hasExited: false };
    const append = (data: Buffer | string) => {
      run.log += data;
    };
    for (const stream of [child.stdout, child.stderr]) stream.on('data', append);
    child.on('error', ({ message }) => append(message));
    child.on('close', () => {
      run.hasExited = true;
    });

    children.push(child);
    return run;
  }

  async function stopLast() {
    const child = children.pop();
    if (child?.kill('SIGKILL')) await once(child, 'close');
  }

  const etcd = start(
    existsSync(programs.path('etcd')) ? programs.path('etcd') : 'etcd',
    '--listen-client-urls=http://127.0.0.1:2379',
    '--advertise-client-urls=http://127.0.0.1:2379',
    '--listen-peer-urls=http://127.0.0.1:2380',
  );

  /** Starts the server with these API versions, and retries without those that it rejects. Returns the versions that it can decode. */
  async function serve(versions: readonly string[], ...args: readonly string[]): Promise<readonly string[]> {
    const server = start(
      programs.path('kube-apiserver'),
      '--etcd-servers=http://127.0.0.1:2379',
      '--bind-address=127.0.0.1',
      '--advertise-address=192.0.2.1',
      '--service-cluster-ip-range=10.96.0.0/24',
      '--cert-dir=serving',
      '--token-auth-file=tokens.csv',
      '--service-account-issuer=https://localhost',
      '--service-account-key-file=sa.key',
      '--service-account-signing-key-file=sa.key',
      ...args,
      ...versions.map((version) => `--runtime-config=${version}=true`),
    );

    const deadline = Date.now() + 120_000;
    while (!server.hasExited && Date.now() < deadline) {
      if (etcd.hasExited)
        throw new Error(`etcd does not run. Put it next to kube-apiserver or into PATH:\n${etcd.log.slice(-600)}`);

      // all groups are listed once this hook has finished
      const isReady = await request('/readyz/autoregister-completion').then(Boolean, () => false);
      if (isReady) return [...versions, ...expectAll(server.log, /Skipping API (\S+) because/g, 'empty APIs').flat()];
      await delay(100);
    }

    const [, version] = /group version (\S+) that has not been registered/.exec(server.log) ?? [];
    const groups = /unknown api groups ([\w.,-]+)/.exec(server.log)?.[1]?.split(',') ?? [];
    const notRejected = versions.filter(
      (one) => one !== version && !groups.some((group) => one.startsWith(`${group}/`)),
    );
    if (notRejected.length === versions.length)
      throw new Error(`kube-apiserver does not start:\n${server.log.slice(-1000)}`);
    return serve(notRejected, ...args);
  }

  try {
    await serve([]);
    const metrics = await request('/metrics');
    await stopLast();

    const decoded = await serve(
      candidates,
      '--feature-gates=AllAlpha=true,AllBeta=true',
      '--runtime-config=api/all=true',
    );
    const served = listAt(parseJson(await request('/apis')), 'groups').flatMap((group) =>
      listAt(group, 'versions').map((version) => textAt(version, 'groupVersion')),
    );

    const apiVersions: Record<string, string> = { ...tableOf(decoded) };
    for (const version of ['v1', ...served]) {
      const list = parseJson(await request(version === 'v1' ? '/api/v1' : `/apis/${version}`));
      const names = listAt(list, 'resources').map((resource) => textAt(resource, 'name'));
      apiVersions[version] = names
        .filter((name) => !name.includes('/'))
        .sort()
        .join(' ');
    }
    return { apiVersions: apiVersions as Table, metrics };
  } finally {
    for (const child of children) child.kill('SIGKILL');
  }
}
