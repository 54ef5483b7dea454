import { expect, test } from 'vitest';
import { parse } from 'yaml';
import { openCluster } from '../../../src/cli/workspace.ts';
import { renderClusterDirectory } from '../../../src/directory/cluster-directory.ts';
import { objectsOf } from '../../../src/workflows/desired/objects.ts';
import { kubeadmConfigMaps, kubeadmFiles, lostWithKubeadm } from '../../../src/workflows/kubeadm/export-kubeadm.ts';
import { bootstrapHere, clusterDir } from '../../support/cli.ts';
import { THREE, unprotectedFile } from '../../support/spec.ts';

// @module-tag slow: 5 s

const open = async (spec: string) => {
  const dir = clusterDir(unprotectedFile(spec));
  await bootstrapHere(dir, 'init');
  const opened = await openCluster({ dir });
  const rendered = await renderClusterDirectory(opened.workspace, opened.config, { dryRun: true });
  return { ...opened, rendered, dir };
};

test('the configuration for kubeadm contains the flags and directories that the components need', async () => {
  const spec = `profiles: [ha, hardened]\nleastPrivilege: false\napiServer: {extraArgs: {audit-log-path: '-'}}\nencryption: {provider: secretbox}\n${THREE}`;
  const { config, rendered } = await open(spec);
  const object = kubeadmConfigMaps(config, rendered.identities).find(({ name }) => name === 'kubeadm-config');
  if (!object) throw new Error('kubeadm-config is missing');
  const { data } = object.data as { readonly data: Readonly<Record<string, string>> };
  const { apiServer, scheduler } = parse(data['ClusterConfiguration'] ?? '');
  const names = apiServer.extraArgs.map(({ name }: { readonly name: string }) => name);
  expect(names).toEqual(
    expect.arrayContaining(['audit-policy-file', 'encryption-provider-config', 'kubelet-certificate-authority']),
  );
  expect(new Set(names).size).toBe(names.length);
  const paths = apiServer.extraVolumes.map(({ hostPath }: { readonly hostPath: string }) => hostPath);
  // kubeadm mounts certificates itself
  expect(paths).toEqual(['/etc/kubernetes/policy']);
  expect(scheduler.extraVolumes).toBeUndefined();
});

test('secret flags and variables reach the ConfigMaps only by an export', async () => {
  const envs = '[{name: UPSTREAM, value: hunter}, {name: LOG_LEVEL, value: debug}]';
  const etcd = 'etcd: {local: {extraArgs: {discovery-password: swordfish}}}';
  const kubelet = 'kubelet: {config: {staticPodURLHeader: {X-Auth: [letmein]}}}';
  const { config, rendered } = await open(`${THREE}\napiServer: {extraEnvs: ${envs}}\n${etcd}\n${kubelet}`);
  const wordsIn = (objects: unknown) =>
    ['hunter', 'swordfish', 'letmein', 'LOG_LEVEL'].filter((word) => JSON.stringify(objects).includes(word));

  expect(wordsIn(objectsOf(config, rendered))).toEqual(['LOG_LEVEL']);
  expect(wordsIn(kubeadmConfigMaps(config, rendered.identities))).toHaveLength(4);
});

test('control-plane nodes get the keys of all CAs, and kubeconfigs that kubeadm can renew', async () => {
  const { config, rendered } = await open(`profiles: [ha]\n${THREE}`);
  const [first] = kubeadmFiles(config, rendered);
  const text = (path: string) => first?.files.find((each) => each.path === path)?.content.toString() ?? '';
  expect(text('/etc/kubernetes/pki/etcd/ca.key')).toContain('PRIVATE KEY');
  expect(text('/etc/kubernetes/pki/front-proxy-ca.key')).toContain('PRIVATE KEY');
  for (const component of ['controller-manager', 'scheduler']) {
    const { clusters, users } = parse(text(`/etc/kubernetes/${component}.conf`));
    expect(clusters[0].cluster.server).toMatch(/^https:\/\/10\./);
    expect(Object.keys(users[0].user).sort()).toEqual(['client-certificate-data', 'client-key-data']);
  }
  expect(text('/var/lib/kubelet/kubeadm-flags.env')).toMatch(/--container-runtime-endpoint=unix:/);
});

test('what kubeadm does not manage is listed, and settings that it would break are rejected', async () => {
  const more = 'etcd: {backup: {schedule: daily}}\nmonitoring: {serviceAccounts: [monitoring/prometheus]}';
  const { cluster } = await open(`profiles: [ha]\n${THREE}\n${more}`);
  expect(lostWithKubeadm(cluster)).toEqual([
    expect.stringContaining('spec.etcd.backup'),
    expect.stringContaining('spec.monitoring'),
    expect.stringContaining('rollback'),
  ]);
  const { dir } = await open(`profiles: [ha]\nleastPrivilege: true\n${THREE}`);
  const { status, stderr } = await bootstrapHere(dir, 'export', 'kubeadm', '--yes');
  expect([status, stderr]).toEqual([76, expect.stringContaining('`leastPrivilege: false`')]);
});
