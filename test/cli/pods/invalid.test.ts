import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { workspaceFor } from '../../../src/cli/workspace.ts';
import { renderInMemory } from '../../../src/directory/cluster-directory.ts';
import { loadChecked } from '../../../src/directory/load/check-cluster.ts';
import { planServeFolder } from '../../../src/directory/write/served-pods.ts';
import { type ChangeInput, checkChange } from '../../../src/workflows/change-cluster-file.ts';
import { moveNodes } from '../../../src/workflows/nodes/change-nodes.ts';
import { bootstrapHere, emptyDir } from '../../support/cli.ts';
import { container, manifest } from '../../support/static-pod-fixtures.ts';

// @module-tag slow: 10 s

async function createCluster(options: string) {
  const dir = emptyDir();
  const run = async (line: string, status = 0) => {
    const ran = await bootstrapHere(dir, ...line.split(' '));
    expect(ran.status, ran.stderr).toBe(status);
    return ran.stderr.replace(/\s+/g, ' ');
  };
  const writePod = (name: string, fields: object = {}, namespace = 'default') => {
    const pod = manifest(
      { containers: [container(fields)], tolerations: [{ operator: 'Exists' }] },
      { name, namespace },
    );
    writeFileSync(join(dir, `${name}.yaml`), JSON.stringify(pod));
  };
  await run(`init ${options}`);
  return { dir, run, writePod };
}

const ONE_NODE = '--node cp1=192.0.2.11';

test('an invalid pod is not published, blocks no renewal, and can be stopped or removed', {
  timeout: 60_000,
}, async () => {
  const { dir, run, writePod } = await createCluster(`${ONE_NODE} --set spec.serve.endpoint=127.0.0.1:8443`);
  for (const name of ['a', 'b', 'c']) {
    writePod(name);
    await run(`pods add ${name}.yaml --via http --no-apply`);
  }
  await run('render --publish');
  const published = () => readFileSync(join(dir, 'serve/nodes/cp1.json'), 'utf8');
  const before = published();

  writePod('a', { name: 'node_exporter' });
  writePod('b', { name: 'node_exporter' });
  expect(await run('config validate', 65)).toContain('write "node-exporter"');
  await run('render --publish', 65);
  expect(await run('certs renew')).toContain('node_exporter');

  // as `recover` loads and publishes it
  const workspace = workspaceFor({ dir });
  const config = await loadChecked(workspace, {}, undefined, 'keep-pods');
  const plan = planServeFolder(await renderInMemory({ workspace, config }), new Set(['cp1']));
  await plan.publish(new Set(['cp1']));
  expect(plan.warnings).toEqual([expect.stringContaining('cp1 are not updated')]);
  expect(published()).toBe(before);

  await run('pods remove a --no-apply');
  await run('pods stop b --no-apply');
  await run('pods start b --no-apply', 65);
  await run('render --publish');
  expect(JSON.parse(published()).items).toMatchObject([{ metadata: { name: 'c' } }]);
});

test('a pod with only init containers blocks neither its removal nor a recovery at a new address', async () => {
  const { dir, run, writePod } = await createCluster(ONE_NODE);
  writePod('a');
  await run('pods add a.yaml --no-apply');
  const pod = manifest({ containers: [], initContainers: [container()] }, { name: 'a' });
  writeFileSync(join(dir, 'a.yaml'), JSON.stringify(pod));
  expect(await run('config validate', 65)).toContain('a pod needs a container');

  // as `recover --address` edits the file
  const move = (input: ChangeInput) => moveNodes(input, ['cp1=192.0.2.12']);
  const moved = await checkChange(workspaceFor({ dir }), { keepsPods: true }, move);
  expect(moved.text).toContain('192.0.2.12');
  await run('pods remove a --no-apply');
});

test('a patch that makes a control-plane pod invalid is reported', async () => {
  const { dir, run } = await createCluster(ONE_NODE);
  const file = join(dir, 'cluster.yaml');
  const text = readFileSync(file, 'utf8');

  writeFileSync(file, `${text}  patches: [{target: etcd, patch: {metadata: {labels: {team: "a b"}}}}]\n`);
  expect(await run('config validate', 65)).toMatch(
    /spec\.patches\[0\].*etcd: metadata.labels.team: "a b" is not a valid/,
  );
  writeFileSync(file, `${text}  apiServer: {resources: {limits: {memory: 512m}}}\n`);
  expect(await run('render')).toMatch(/warning: .*spec\.apiServer\.resources.*write 512Mi/);
});

test('a pod cannot have the name of the load balancer', async () => {
  const { run, writePod } = await createCluster(`${ONE_NODE} --endpoint 192.0.2.10 --load-balancer kube-vip`);
  writePod('kube-vip', {}, 'kube-system');
  expect(await run('pods add kube-vip.yaml --no-apply', 65)).toContain('two pods with the name kube-system/kube-vip');
  await run('pods add kube-vip.yaml --no-apply --name other');
});

test('`pods add` warns in a dry run, and explains that it takes no URL', async () => {
  const { run, writePod } = await createCluster(ONE_NODE);
  writePod('web', { resources: { limits: { memory: '64m' } } });
  expect(await run('pods add web.yaml --no-apply --dry-run')).toContain('write 64Mi');
  expect(await run('pods add http://127.0.0.1:1/web.yaml --no-apply', 64)).toContain('reads a file, not a URL');
});
