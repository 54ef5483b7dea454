import { spawnSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { HELP } from '../../src/generated/help.ts';
import { BOOTSTRAP, emptyDir } from '../support/cli.ts';
import { newFile } from '../support/spec.ts';
import { leftOut, needTool } from '../support/tools.ts';

// @module-tag slow: 15 s

/** Commands that work without any network, in an order in which they succeed. */
const LOCAL = [
  'init',
  'render',
  'audit',
  'user-data',
  'certs list',
  'certs check',
  'certs renew',
  'certs csr',
  'certs export kubernetes --out shared',
  'images list',
  'profiles list',
  'profiles show ha',
  'templates list',
  'templates show manifests/etcd.yaml.hbs',
  'config validate',
  'config migrate',
  'config show',
  'config schema',
  'explain spec.imageRepository',
  'kubeconfig ann',
  'pods add pod.yaml --no-apply',
  'pods stop web --no-apply',
  'pods start web --no-apply',
  'pods remove web --no-apply',
  'nodes add w1=10.0.0.21 --role worker --no-apply',
  'completion bash',
  'version',
  'help',
];

/** These only connect to nodes, the API and the user's bucket. The hosts of `npm run e2e` have no internet access. */
const NODES = `preflight plan apply upgrade rollback history recover reset status support serve|nodes list|nodes remove|nodes drain|nodes uncordon|nodes reboot|nodes update|images collect|images login|export kubeadm|nodes replace|pods list|pods show
  |pods logs|certs schedule|certs rotate-ca|certs rotate-sa-key|certs import|pki credential|pki encrypt|pki rekey|pki decrypt|etcd members|etcd alarms
  |etcd defrag|etcd snapshot|etcd snapshots|etcd open|etcd login|etcd prune|etcd restore|encryption status|encryption rotate|token create|token list|token delete|__complete`;

test('only `bundle create`, `images mirror` and `images pin` need the internet', () => {
  const paths = Object.keys(HELP).filter(
    (path) => path && !Object.keys(HELP).some((each) => each.startsWith(`${path} `)),
  );
  const [single = '', ...others] = NODES.split('|').map((path) => path.trim());
  const known = [...single.split(' '), ...others];
  const isLocal = (path: string) => LOCAL.some((line) => line === path || line.startsWith(`${path} `));
  expect(paths.filter((path) => !known.includes(path) && !isLocal(path))).toEqual([
    'images mirror',
    'images pin',
    'bundle create',
  ]);
});

const POD = 'apiVersion: v1\nkind: Pod\nmetadata: {name: web}\nspec: {containers: [{name: web, image: nginx}]}\n';

/** Whether this user may create a network namespace, which has no connection at all. */
function canDisconnect(): boolean {
  if (!needTool('unshare')) return false;
  if (spawnSync('unshare', ['-rn', 'true']).status === 0) return true;
  leftOut('this user cannot create network namespaces, to test commands without a network');
  return false;
}

test.skipIf(!canDisconnect())('local commands work without any network', () => {
  const dir = emptyDir();
  writeFileSync(join(dir, 'pod.yaml'), POD);
  writeFileSync(
    join(dir, 'cluster.yaml'),
    newFile('nodes: [{name: cp1, addresses: [10.0.0.11]}]\ncontrolPlaneEndpoint: api.example.com'),
  );
  const failed = LOCAL.flatMap((line) => {
    const args = ['-rn', process.execPath, BOOTSTRAP, ...line.split(' ')];
    const { status, stderr } = spawnSync('unshare', args, { cwd: dir, encoding: 'utf8' });
    return status === 0 || status === 2 ? [] : [`${line}: ${status} ${stderr}`];
  });
  expect(failed).toEqual([]);
});
