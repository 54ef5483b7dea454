/** Each place in which a user can put a secret: settings of the cluster, and the files that they need. */

export interface Placed {
  readonly spec?: object;
  readonly files?: Readonly<Record<string, string>>;
}

const base64 = (text: string) => Buffer.from(text).toString('base64');
const env = (name: string, value: string) => ({ extraEnvs: [{ name, value }] });

const pod = (name: string, container: object, more: object = {}) => ({
  apiVersion: 'v1',
  kind: 'Pod',
  metadata: { name },
  spec: { containers: [{ name, image: 'agent:1', ...container }], ...more },
});

const source = (path: string, text: string, more: object = {}): Placed => {
  const file = `files/${path.replaceAll('/', '-').slice(1)}`;
  return { spec: { files: [{ path, source: file, ...more }] }, files: { [file]: text } };
};

const podFile = (name: string, container: object, more: object = {}): Placed => ({
  spec: { staticPods: [{ source: `pods/${name}.yaml`, ...more }] },
  files: { [`pods/${name}.yaml`]: JSON.stringify(pod(name, container), null, 1) },
});

const chart = (name: string, more: object) => ({
  charts: [{ name, namespace: name, chart: 'charts/app.tgz', ...more }],
});
const volume = (name: string, hostPath: string, mountPath: string) => ({ name, hostPath, mountPath, readOnly: true });

/** Maps are merged, and lists are joined. */
export function mergeSpecs(a: unknown, b: unknown): unknown {
  if (Array.isArray(a) && Array.isArray(b)) return [...a, ...b];
  if (typeof a !== 'object' || typeof b !== 'object' || !a || !b) return b ?? a;
  const keys = new Set([...Object.keys(a), ...Object.keys(b)]);
  return Object.fromEntries([...keys].map((key) => [key, mergeSpecs(Reflect.get(a, key), Reflect.get(b, key))]));
}

const both = (a: Placed, spec: object): Placed => ({ ...a, spec: mergeSpecs(a.spec, spec) as object });

export const SECRET_PLACES: Readonly<Record<string, (secret: string) => Placed>> = {
  'a sensitive file': (secret) => source('/etc/app/marked', `x ${secret}\n`, { sensitive: true }),
  'the file of --token-auth-file, mounted at another path': (secret) =>
    both(source('/etc/auth/users', `"${secret}",an admin,1\n`), {
      apiServer: {
        extraArgs: { 'token-auth-file': '/auth/users' },
        extraVolumes: [volume('auth', '/etc/auth', '/auth')],
      },
    }),
  'the content of a file that a variable names': (secret) => ({
    spec: {
      files: [{ path: '/etc/vault/login', content: `x ${secret}` }],
      controllerManager: env('VAULT_TOKEN_FILE', '/etc/vault/login'),
    },
  }),
  'a file that the flag of a pod names': (secret) =>
    both(source('/etc/backup/phrase', `x ${secret}`), {
      staticPods: [{ manifest: pod('backup', { args: ['--password-file', '/etc/backup/phrase'] }) }],
    }),
  'a kubeconfig': (secret) =>
    source('/etc/app/client', `kind: Config\nusers:\n- name: a\n  user:\n    token: ${secret}\n`),
  'cloud.conf': (secret) => source('/etc/cloud.conf', `[Global]\r\napplication-credential-secret = "${secret}"\r\n`),
  "Docker's config.json": (secret) =>
    source(
      '/var/lib/kubelet/config.json',
      JSON.stringify({ auths: { 'r.example.com': { auth: base64(`ann:${secret}`) } } }),
    ),
  'an environment file': (secret) => source('/etc/restic.env', `export RESTIC_PASSWORD='${secret}'\n`),
  "WireGuard's settings": (secret) => source('/etc/wireguard/wg0.conf', `[Interface]\nPrivateKey = ${secret}=\n`),
  'a systemd unit': (secret) => source('/etc/systemd/system/a.service', `[Service]\nEnvironment="API_KEY=${secret}"\n`),
  'the content of a file': (secret) => ({
    spec: { files: [{ path: '/etc/app.ini', content: `password=${secret}\n` }] },
  }),
  'a file of a pool': (secret) => ({
    spec: { nodeGroups: { pool: { files: [{ path: '/root/.netrc', source: 'files/netrc' }] } } },
    files: { 'files/netrc': `machine example.com login ann password ${secret}\n` },
  }),
  'the text of a template': (secret) => ({
    spec: { files: [{ path: '/etc/agent.conf', source: 'files/agent.conf.hbs' }] },
    files: { 'templates/files/agent.conf.hbs': `node = {{word nodeName}}\ntoken = ${secret}\n` },
  }),
  'a value in a file': (secret) => ({
    spec: { values: { dbPassword: secret }, files: [{ path: '/etc/db', source: 'files/db.hbs' }] },
    files: { 'templates/files/db.hbs': 'dsn {{word values.dbPassword}}\n' },
  }),
  'a value in a flag': (secret) => ({
    spec: { profiles: ['team'], values: { token: secret } },
    files: {
      'profiles/team.yaml': 'apiVersion: bootstrap/v1alpha1\nkind: Profile\nspec: {}\n',
      'profiles/team/cluster.yaml.hbs':
        'spec:\n  controllerManager:\n    extraArgs:\n      cluster-name: {{yaml values.token}}\n',
    },
  }),
  'a variable of the API server': (secret) => ({ spec: { apiServer: env('VAULT_TOKEN', secret) } }),
  'a variable with any name': (secret) => ({ spec: { scheduler: env('UPSTREAM', secret) } }),
  'a login in a variable of etcd': (secret) => ({
    spec: { etcd: { local: env('HTTPS_PROXY', `http://ann:${secret}@proxy.example.com:3128`) } },
  }),
  'a flag of etcd': (secret) => ({ spec: { etcd: { local: { extraArgs: { 'discovery-password': secret } } } } }),
  'a flag of the kubelet': (secret) => ({
    spec: { nodeGroups: { workers: { kubelet: { extraArgs: { 'manifest-url-header': `X-Auth:${secret}` } } } } },
  }),
  "the kubelet's configuration": (secret) => ({
    spec: { kubelet: { config: { staticPodURLHeader: { 'X-Auth': [secret] } } } },
  }),
  'the command for backups': (secret) => ({
    spec: { etcd: { backup: { schedule: 'daily', command: ['/usr/bin/upload', '--token', secret] } } },
  }),
  "containerd's settings": (secret) => ({
    spec: { containerd: { config: 'containerd.toml' } },
    files: {
      'containerd.toml': `[plugins."io.containerd.grpc.v1.cri".registry.configs."r.example.com".auth]\npassword = "${secret}"\n`,
    },
  }),
  'a patch': (secret) => ({
    spec: {
      patches: [
        { target: 'kube-scheduler', patch: { metadata: { annotations: { 'example.com/license-key': secret } } } },
      ],
    },
  }),
  'the file of a patch': (secret) => ({
    spec: { patches: [{ target: 'kube-controller-manager', type: 'json', source: 'patches/login.yaml' }] },
    files: {
      'patches/login.yaml': `- op: add\n  path: /spec/containers/0/env\n  value:\n  - name: LOGIN\n    value: ${secret}\n`,
    },
  }),
  'a static pod': (secret) => ({
    spec: { staticPods: [{ manifest: pod('inline', { env: [{ name: 'PASSWORD', value: secret }] }) }] },
  }),
  'a variable in the file of a pod': (secret) => podFile('tunnel', { env: [{ name: 'TUNNEL', value: secret }] }),
  'an argument in the file of a pod': (secret) => podFile('agent', { args: ['run', '--token', secret] }),
  'a stopped pod': (secret) => podFile('idle', { args: [`--api-key=${secret}`] }, { stopped: true }),
  'an addon with a Secret': (secret) => ({
    files: {
      'addons/05-cloud.yaml': `apiVersion: v1\nkind: Secret\nmetadata: {name: a, namespace: b}\ndata: {x: ${base64(secret)}}\n`,
    },
  }),
  'an addon with a variable': (secret) => ({
    files: { 'addons/dns/pod.json': JSON.stringify(pod('dns', { env: [{ name: 'CF_API_TOKEN', value: secret }] })) },
  }),
  'an addon with a ConfigMap': (secret) => ({
    files: {
      'addons/config.yaml': `apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a, namespace: b}\ndata:\n  a.ini: |\n    [smtp]\n    password = ${secret}\n`,
    },
  }),
  'the values of a chart': (secret) => ({ spec: chart('shop', { values: { db: { password: secret } } }) }),
  'a values file': (secret) => ({
    spec: chart('argo', { valuesFiles: ['charts/argo.yaml'] }),
    files: { 'charts/argo.yaml': `configs:\n  secret:\n    extra:\n      github: ${secret}\n` },
  }),
};
