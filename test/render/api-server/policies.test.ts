import { describe, expect, test } from 'vitest';
import { parse } from 'yaml';
import { KNOWN_MINORS } from '../../../src/kubernetes/versions/version.ts';
import type { NodeFiles } from '../../../src/node-files/node-files.ts';
import { checkCluster, renderCluster } from '../../../src/render/render.ts';
import { builtinTemplates } from '../../../src/render/template/builtin.ts';
import { withUserTemplates } from '../../../src/render/template/user.ts';
import { describeDiagnostic } from '../../../src/util/errors.ts';
import { contextFor, fakePki } from '../../support/render-fixtures.ts';
import { clusterOf, file, THREE } from '../../support/spec.ts';

const POLICIES = '/etc/kubernetes/policy/';
const hardened = (more = '') => clusterOf(file(`profiles: [ha, hardened]\n${THREE}\n${more}`));

async function bundleOf(more = ''): Promise<NodeFiles> {
  const cluster = hardened(more);
  const { fileSets, warnings } = renderCluster(cluster, fakePki(cluster), await contextFor(cluster));
  expect(warnings.map(describeDiagnostic)).toEqual([]);
  return fileSets[0] as NodeFiles;
}

const policiesIn = ({ files }: NodeFiles) => files.filter(({ path }) => path.startsWith(POLICIES));

async function faultsWith(name: string, text: string): Promise<readonly string[]> {
  const template = { name: `policy/${name}.yaml`, file: `templates/policy/${name}.yaml.hbs`, text };
  const cluster = hardened();
  const context = await contextFor(cluster, await withUserTemplates(builtinTemplates(), [template]));
  return checkCluster(cluster, context).map(describeDiagnostic);
}

describe('the documents of templates/policy', () => {
  test.each(KNOWN_MINORS)('are valid in 1.%i', async (minor) => {
    const found = policiesIn(await bundleOf(`kubernetesVersion: v1.${minor}.2`));
    expect(found.map(({ path }) => path.slice(POLICIES.length))).toEqual([
      'admission.yaml',
      'audit.yaml',
      'authentication.yaml',
    ]);
    // the only one whose version changes (apiserver.config.k8s.io/v1 came with 1.34)
    expect(found[2]?.content.toString()).toContain(`config.k8s.io/v1${minor < 34 ? 'beta1' : ''}\n`);
  });

  test('are rendered only if a flag refers to them, and restart the pod when they change', async () => {
    const found = policiesIn(
      await bundleOf(
        'apiServer: {extraArgs: {admission-control-config-file: null, enable-admission-plugins: NodeRestriction, disable-admission-plugins: "EventRateLimit,DenyServiceExternalIPs"}}',
      ),
    );
    expect(found.map(({ path, effect }) => [path.slice(POLICIES.length), effect.kind])).toEqual([
      ['audit.yaml', 'pods'],
      ['authentication.yaml', 'pods'],
    ]);
  });

  test('are replaced by a user-supplied file with the same path', async () => {
    const mine = 'apiVersion: audit.k8s.io/v1\nkind: Policy\nrules: [{level: Metadata}]\n';
    const fileSet = await bundleOf(`files: [{path: ${POLICIES}audit.yaml, content: ${JSON.stringify(mine)}}]`);
    expect(policiesIn(fileSet).map(({ content }) => content.toString())).toContain(mine);
  });

  test('are validated if a custom template generates them', async () => {
    const policy = (rules: string) => `apiVersion: audit.k8s.io/v1\nkind: Policy\nrules:\n${rules}`;
    expect(await faultsWith('audit', policy('- level: Metadata\n'))).toEqual([]);
    expect(await faultsWith('audit', policy('- level: Meta\n'))).toEqual([
      'templates/policy/audit.yaml.hbs:4:3: --audit-policy-file: /etc/kubernetes/policy/audit.yaml: rules[0].level "Meta" is not allowed; write None, Metadata, Request or RequestResponse',
    ]);
    expect(await faultsWith('audit', policy('- level: None\n  user: [a]\n'))).toEqual([
      'templates/policy/audit.yaml.hbs:5:3: --audit-policy-file: /etc/kubernetes/policy/audit.yaml: rules[0].user Policy of 1.36 has no field "user"; did you mean "users"?',
    ]);
    const deaf =
      'apiVersion: apiserver.config.k8s.io/v1\nkind: AuthenticationConfiguration\nanonymous:\n  enabled: false\n';
    expect((await faultsWith('authentication', deaf)).join()).toContain(
      "the kubelet's probes of /livez and /readyz would be rejected",
    );
  });

  test('must configure EventRateLimit if it is enabled', async () => {
    const bare = 'apiVersion: apiserver.config.k8s.io/v1\nkind: AdmissionConfiguration\nplugins: []\n';
    expect((await faultsWith('admission', bare)).join()).toContain(
      'plugins EventRateLimit is enabled, but not configured',
    );
  });

  test('exempt the kubelets of the control plane, and do not change with a static pod of a worker', async () => {
    const worker = '  - {name: W1, role: worker, addresses: [10.0.0.21]}';
    const pod = '{apiVersion: v1, kind: Pod, metadata: {name: web}, spec: {containers: [{name: web, image: "web:1"}]}}';
    const exempt = async (more: string) => {
      const admission = policiesIn(await bundleOf(more))[0]?.content.toString() ?? '';
      return parse(admission).plugins[1].configuration.exemptions.usernames.map((name: string) => name.slice(12));
    };
    expect(await exempt('')).toEqual(['cp1', 'cp2', 'cp3']);
    const spec = `${THREE}\n${worker}`.replace('W1', 'w1');
    const cluster = clusterOf(file(`profiles: [hardened]\n${spec}\nstaticPods: [{manifest: ${pod}, nodes: [w1]}]`));
    const { fileSets } = renderCluster(cluster, fakePki(cluster), await contextFor(cluster));
    expect(policiesIn(fileSets[0] as NodeFiles)[0]?.content.toString()).not.toContain('system:node:w1');
  });
});

describe('spec.leastPrivilege', () => {
  const KEYS = /\.key$/;
  const seen = ({ files }: NodeFiles, component: string) =>
    files.flatMap(({ path }) => {
      const [, part, name = ''] = /pki\/for\/([^/]+)\/(.*)/.exec(path) ?? [];
      return part === component && KEYS.test(name) ? [name] : [];
    });

  test('mounts only the keys that each component uses', async () => {
    const fileSet = await bundleOf();
    expect(seen(fileSet, 'kube-apiserver')).toEqual([
      'apiserver-etcd-client.key',
      'apiserver-kubelet-client.key',
      'apiserver.key',
      'front-proxy-client.key',
      'sa.key',
    ]);
    expect(seen(fileSet, 'kube-controller-manager')).toEqual(['ca.key', 'controller-manager/client.key', 'sa.key']);
    for (const { path, content } of fileSet.files.filter((each) => each.path.includes('/manifests/')))
      expect(
        parse(content.toString()).spec.volumes.map((volume: { hostPath: object }) => volume.hostPath),
        path,
      ).not.toContainEqual(expect.objectContaining({ path: '/etc/kubernetes/pki' }));
  });

  test('mounts the keys that a user-supplied kubeconfig refers to in kube-apiserver', async () => {
    const keys = 'client-certificate: ../pki/scheduler/client.crt, client-key: ../pki/scheduler/client.key';
    const hook = `apiVersion: v1
kind: Config
clusters: [{name: a, cluster: {server: "https://hook.example.com"}}]
users: [{name: a, user: {${keys}}}]
contexts: [{name: a, context: {cluster: a, user: a}}]
current-context: a
`;
    const fileSet = await bundleOf(
      `apiServer: {extraArgs: {audit-webhook-config-file: /etc/kubernetes/hook/a.conf}, extraVolumes: [{name: hook, hostPath: /etc/kubernetes/hook, mountPath: /etc/kubernetes/hook}]}
files: [{path: /etc/kubernetes/hook/a.conf, content: ${JSON.stringify(hook)}}]`,
    );
    expect(seen(fileSet, 'kube-apiserver')).toContain('scheduler/client.key');
  });

  test('keeps the capability that the image of kube-apiserver needs to start, on any port', async () => {
    const text = async (port: number) => {
      const { files } = await bundleOf(`apiServer: {bindPort: ${port}}`);
      return files.find(({ path }) => path.endsWith('manifests/kube-apiserver.yaml'))?.content.toString();
    };
    expect(await text(443)).toContain('- NET_BIND_SERVICE\n');
    expect(await text(6443)).toContain('- NET_BIND_SERVICE\n');
  });

  test.each([
    ['as its own user', '', '232'],
    ['as root if it uses a privileged port', 'extraArgs: {listen-metrics-urls: "http://127.0.0.1:381"}', 'root'],
    ["as root with volumes that may be root's", 'extraVolumes: [{name: a, hostPath: /a, mountPath: /a}]', 'root'],
  ])('runs etcd %s, and makes that user the owner of the data', async (_, more, user) => {
    const { directories, files } = await bundleOf(`etcd: {local: {${more}}}`);
    const text = files.find(({ path }) => path.endsWith('manifests/etcd.yaml'))?.content.toString();
    expect(text?.includes('runAsUser: 232\n')).toBe(user === '232');
    expect(text?.includes('- NET_BIND_SERVICE\n')).toBe(more.includes(':381'));
    expect(directories.find(({ path }) => path === '/var/lib/etcd')?.owner).toBe(`${user}:${user}`);
    expect(files.filter(({ owner }) => owner === '232:232')).toHaveLength(user === '232' ? 6 : 0);
    expect(files.some(({ path }) => path.startsWith('/etc/sysusers.d/'))).toBe(user === '232');
  });

  test('changes the owner of the etcd data if a patch runs etcd with a different UID', async () => {
    const patch =
      '[{op: replace, path: /spec/containers/0/securityContext/runAsUser, value: 990}, {op: replace, path: /spec/containers/0/securityContext/runAsGroup, value: 990}]';
    const { directories, files } = await bundleOf(`patches: [{target: etcd, type: json, patch: ${patch}}]`);
    expect(directories.find(({ path }) => path === '/var/lib/etcd')?.owner).toBe('990:990');
    expect(files.find(({ path }) => path === '/etc/kubernetes/etcd/server.key')?.owner).toBe('990:990');
    expect(files.find(({ path }) => path === '/etc/sysusers.d/etcd.conf')?.content.toString()).toMatch(/^u etcd 990 /);
  });

  test('reports a user-supplied file in the PKI directory, and suggests moving it', async () => {
    const cluster = hardened(
      'files: [{path: /etc/kubernetes/pki/tokens.csv, content: x}]\napiServer: {extraArgs: {token-auth-file: /etc/kubernetes/pki/tokens.csv}}',
    );
    const told = checkCluster(cluster, await contextFor(cluster)).map(describeDiagnostic);
    expect(told.join('\n')).toMatch(
      /kube-apiserver cannot read \/etc\/kubernetes\/pki\/tokens\.csv .*move the file to a separate directory/,
    );
  });
});
