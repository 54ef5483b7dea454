import { renameSync, rmSync } from 'node:fs';
import { gzipSync } from 'node:zlib';
import { expect, onTestFinished, test } from 'vitest';
import type { UserDataSettings } from '../../../src/output/user-data/user-data.ts';
import { type Box, makeBox, tree } from '../../support/node-box.ts';
import {
  bootFiles,
  machineOf,
  realCluster,
  SINGLE,
  scratchBoot,
  userDataFor,
} from '../../support/user-data-machine.ts';

const { cluster, fileSets } = await realCluster(SINGLE);
const [[node], [fileSet]] = [cluster.controlPlaneNodes, fileSets];
if (!node || !fileSet) throw new Error('no node');

const userData = async (wish: Partial<UserDataSettings> = {}) => {
  const settings = {
    format: 'cloud-config',
    provider: 'none',
    compress: 'auto',
    secrets: { kind: 'inline' },
    own: [],
  } as const;
  return (await userDataFor(cluster, node, fileSet, { ...settings, ...wish })).document.content;
};

const DISABLED = '/etc/cloud/cloud-init.disabled';
const INSTANCE = '/var/lib/cloud/instances/i-1';
const SEED = '/var/lib/cloud/seed/nocloud/user-data';
const AZURE = '/var/lib/waagent/ovf-env.xml';
const OTHERS = [`${INSTANCE}/sem/config_ssh`, '/etc/netplan/50-cloud-init.yaml', '/run/cloud-init/status.json'].sort();

function newBox(root?: string): Box {
  const box = makeBox(root === undefined ? {} : { root });
  onTestFinished(() => box.remove());
  return box;
}

/** Writes the files in which cloud-init keeps this user-data. */
function bootedWith(content: Buffer): Box {
  const box = newBox();
  for (const path of OTHERS) box.write(path, 'state');
  for (const path of [SEED, `${INSTANCE}/user-data.txt`]) box.write(path, gzipSync(content));
  for (const name of ['user-data.txt.i', 'cloud-config.txt', 'obj.pkl']) box.write(`${INSTANCE}/${name}`, content);
  for (const name of ['instance-data-sensitive', 'combined-cloud-config'])
    box.write(`/run/cloud-init/${name}.json`, content);
  box.write('/var/log/cloud-init.log', content);
  return box;
}

async function reset(box: Box): Promise<void> {
  const agent = box.agent();
  await agent.lock('bootstrap reset');
  await agent.reset('pods');
  await agent.reset('all');
}

const pathsOf = (box: Box) => Object.keys(tree(box)).sort();

test("a reset deletes cloud-init's copies of the user-data and disables it, also on a machine without records", async () => {
  const box = bootedWith(await userData());
  expect(await box.agent().remains()).toMatchObject({
    disablesCloudInit: true,
    userData: expect.arrayContaining([SEED]),
  });
  await reset(box);
  expect(pathsOf(box)).toEqual([DISABLED, ...OTHERS]);
  expect(await box.agent().remains()).toBeUndefined();
});

test('a machine with other user-data keeps its cloud-init, even if that has a script of the same name', async () => {
  const box = bootedWith(Buffer.from('#cloud-config\nruncmd: [[sh, /etc/bootstrap/install.sh]]\n'));
  box.write('/etc/bootstrap/install.sh', 'echo mine\n');
  const before = tree(box);
  expect(await box.agent().remains()).toBeUndefined();
  await reset(box);
  expect(tree(box)).toEqual(before);
});

test('nothing is deleted unless cloud-init can be disabled', async () => {
  const box = bootedWith(await userData());
  box.write('/etc/cloud', 'not a directory');
  await expect(reset(box)).rejects.toThrow('the copies of the user-data cannot be removed');
  expect(box.has(SEED)).toBe(true);
});

test("Azure's agent keeps its settings, without the user-data", async () => {
  const content = await userData();
  const settings = (data: string) => `<ns1:HostName>cp1</ns1:HostName>\n<ns1:CustomData>${data}</ns1:CustomData>\n`;
  const box = bootedWith(content);
  box.write(AZURE, settings(content.toString('base64').replace(/.{76}/g, '$&\n')));
  await reset(box);
  expect(box.read(AZURE)).toBe(settings(''));
});

test("a reset deletes Ignition's copies", async () => {
  const box = newBox();
  box.write('/etc/hostname', 'cp1');
  box.write('/oem/config.ign', await userData({ format: 'ignition' }));
  box.write('/run/ignition.json', await userData({ format: 'ignition', compress: 'none' }));
  await reset(box);
  expect(pathsOf(box)).toEqual(['/etc/hostname']);
});

test('a reset deletes the keys of a first boot that was interrupted, but no file that it has not replaced', async () => {
  const boot = scratchBoot();
  onTestFinished(() => boot.remove());
  const writeFiles = () => {
    for (const { path, content, mode } of bootFiles(machineOf(fileSet))) boot.write(path, content, mode);
  };
  writeFiles();
  expect(boot.run().status).toBe(0);

  // the state while it installs the files
  const box = newBox(boot.root);
  writeFiles();
  for (const name of ['current', 'last-known-good', 'revisions/1/meta']) rmSync(box.state(name));
  renameSync(box.state('revisions/1'), box.state('revisions/.staging-user-data'));
  renameSync(box.at('/etc/kubernetes/pki/sa.key'), box.at('/etc/kubernetes/pki/.sa.key.bootstrap-new'));
  box.write('/etc/kubernetes/manifests/etcd.yaml', 'by hand');

  await reset(box);
  const left = pathsOf(box).filter((path) => /^\/(?:etc\/(?:kubernetes|bootstrap)|var)\//.test(path));
  expect(left).toEqual(['/etc/kubernetes/manifests/etcd.yaml']);
});
