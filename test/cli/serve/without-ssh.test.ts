import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { parse } from 'yaml';
import { workspaceFor } from '../../../src/cli/workspace.ts';
import { renderInMemory } from '../../../src/directory/cluster-directory.ts';
import { loadChecked } from '../../../src/directory/load/check-cluster.ts';
import { renewServedCertificate } from '../../../src/directory/write/served-pods.ts';
import { ask } from '../../output/serve/crowd.ts';
import { startServing } from '../../output/serve/serving.ts';
import { bootstrapHere, emptyDir, snapshot } from '../../support/cli.ts';

// @module-tag slow: 5 s

/** Two hosts with the pod `web` by URL, which is not published yet. */
async function createSite() {
  const dir = emptyDir();
  const folder = join(dir, 'serve');
  const read = (path: string) => readFileSync(join(dir, path), 'utf8');
  const run = async (line: string, status = 0) => {
    const ran = await bootstrapHere(dir, ...line.split(' '));
    expect(ran.status, ran.stderr).toBe(status);
    return ran;
  };
  const writePod = (name: string, image: string) => {
    const spec = { containers: [{ name, image }], tolerations: [{ operator: 'Exists' }] };
    writeFileSync(
      join(dir, `${name}.yaml`),
      JSON.stringify({ apiVersion: 'v1', kind: 'Pod', metadata: { name }, spec }),
    );
  };
  /** @returns a function that polls with the URL, token and CA in `nodes/`, and returns the images or the status */
  const startServer = async () => {
    const { port, process: server } = await startServing(folder);
    onTestFinished(() => void server.kill('SIGKILL'));
    return async (node: string) => {
      const { staticPodURL, staticPodURLHeader } = parse(read(`nodes/${node}/var/lib/kubelet/config.yaml`));
      const ca = read(`nodes/${node}/etc/kubernetes/static-pods-ca/ca-bundle.crt`);
      server.kill('SIGHUP');
      const { status, body = '' } =
        (await ask({ port, ca, agent: false, path: new URL(staticPodURL).pathname, headers: staticPodURLHeader })) ??
        {};
      return status === 200 ? body.match(/(?<="image":")[^"]+/g)?.sort() : status;
    };
  };
  await run('init --host a=192.0.2.21 --host b=192.0.2.22 --set spec.serve.endpoint=127.0.0.1:8443');
  writePod('web', 'web:1');
  await run('pods add web.yaml --via http --no-apply');
  return { dir, folder, read, run, writePod, startServer };
}

const PATIENT = { timeout: 20_000 };

test('`render --publish` creates, updates and removes the pods of a running server', async () => {
  const { folder, read, run, writePod, startServer } = await createSite();
  expect((await run('serve', 64)).stderr).toMatch(/render\s+--publish/);
  expect((await run('render --publish')).stdout).toContain('a: default/web starts');
  const poll = await startServer();
  expect(await poll('a')).toEqual(['web:1']);

  writePod('web', 'web:2');
  writePod('cache', 'cache:1');
  await run('pods add cache.yaml --via http --no-apply');
  await run('render --publish --node a');
  await expect.poll(() => poll('a'), PATIENT).toEqual(['cache:1', 'web:2']);
  expect(await poll('b')).toEqual(['web:1']);

  await run('pods remove web --no-apply');
  const { served } = JSON.parse((await run('render --publish -o json')).stdout);
  expect(served[0]).toEqual({ node: 'a', kind: 'change', pods: [{ name: 'default/web', kind: 'stop' }] });
  await expect.poll(() => poll('b'), PATIENT).toEqual(['cache:1']);

  await run('pods stop cache --no-apply');
  expect((await run('render --publish')).stdout).toMatch(/a: default\/cache stops, .* restarted the kubelet/);
  expect(existsSync(join(folder, 'nodes/a.json'))).toBe(false);
  expect(read('nodes/a/var/lib/kubelet/config.yaml')).not.toContain('staticPodURL');
});

test.for(['render', 'user-data'])('`%s` publishes nothing, and warns until its advice is followed', async (command) => {
  const { dir, folder, run, writePod } = await createSite();
  const steps = [
    ['the pods of a and b', () => {}],
    ['the pods of a and b', () => writePod('web', 'web:2')],
    ['the token of b', () => rmSync(join(dir, 'pki/nodes/b/static-pod-url.token'))],
    ['the server certificate', () => rmSync(join(dir, 'pki/serve.crt'))],
  ] as const;
  const readFolder = () => existsSync(folder) && snapshot(folder);
  for (const [outdated, change] of steps) {
    const before = readFolder();
    change();
    const { stderr } = await run(command);
    expect(stderr).toContain(`serve/ is not up to date: ${outdated};`);
    expect(readFolder()).toEqual(before);
    await run(/without SSH, run `bootstrap (.*?)`/.exec(stderr)?.[1] ?? '');
    expect((await run(command)).stderr).not.toContain('serve/');
  }
});

test('`render --publish` changes no pods in a dry run, or if a manifest is invalid', async () => {
  const { dir, folder, run, writePod } = await createSite();
  await run('render --publish');
  const before = snapshot(folder);
  writePod('web', 'web:2');
  expect((await run('render --publish --dry-run')).stdout).toContain('b: default/web is replaced');
  writeFileSync(join(dir, 'web.yaml'), '{');
  await run('render --publish', 65);
  expect(snapshot(folder)).toEqual(before);
});

async function renewIn(dir: string, ...set: string[]) {
  const workspace = workspaceFor({ dir });
  return renewServedCertificate(await renderInMemory({ workspace, config: await loadChecked(workspace, { set }) }));
}

test('the server keeps its certificate if kubelets might reject the new one', async () => {
  const { dir, folder, run } = await createSite();
  await run('render --publish');
  const before = snapshot(folder);
  const moved = await renewIn(dir, 'spec.serve.endpoint=192.0.2.9');
  expect(moved.warnings[0]?.message).toContain('spec.serve.endpoint has changed');
  for (const name of ['pki', 'nodes']) rmSync(join(dir, name), { recursive: true });
  mkdirSync(join(dir, 'pki'));
  await run('init');
  expect((await renewIn(dir)).warnings[0]?.message).toContain('the cluster CA has changed');
  expect(snapshot(folder)).toEqual(before);
});

test('`certs renew` gives the server its new certificate, but no pending changes of pods or tokens', async () => {
  const { dir, read, run, writePod, startServer } = await createSite();
  await run('render --publish');
  const [certificate, { nodes }] = [read('pki/serve.crt'), JSON.parse(read('serve/index.json'))];
  writePod('web', 'web:2');
  rmSync(join(dir, 'pki/nodes/b/static-pod-url.token'));
  await run('certs renew --dry-run');
  expect(read('serve/tls/server.crt')).toBe(certificate);
  expect((await run('certs renew')).stderr).toContain('update any copies');
  expect(read('serve/tls/server.crt')).not.toBe(certificate);
  expect(read('serve/tls/server.crt')).toBe(read('pki/serve.crt'));
  expect(JSON.parse(read('serve/index.json')).nodes).toEqual(nodes);
  const poll = await startServer();
  expect(await poll('a')).toEqual(['web:1']);
});
