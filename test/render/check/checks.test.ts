import { describe, expect, it } from 'vitest';
import { newestEtcdTag } from '../../../src/kubernetes/versions/etcd-releases.ts';
import { diagnosticsOf, specOf } from '../../support/render-fixtures.ts';

/** Faults of one control-plane node with `more`, without line and column. */
async function diagnostics(more: object, count = 1): Promise<readonly string[]> {
  return (await diagnosticsOf(specOf(count, more))).map((diagnostic) =>
    diagnostic.replace(/cluster\.yaml:\d+:\d+: /, ''),
  );
}

const authn = (content: string, extraArgs: object = {}) => ({
  apiServer: {
    extraArgs: { 'authentication-config': '/etc/kubernetes/authn/config.yaml', ...extraArgs },
    extraVolumes: [
      { name: 'authn', hostPath: '/etc/kubernetes/authn', mountPath: '/etc/kubernetes/authn', readOnly: true },
    ],
  },
  files: [
    {
      path: '/etc/kubernetes/authn/config.yaml',
      content: `apiVersion: apiserver.config.k8s.io/v1\nkind: AuthenticationConfiguration\n${content}\n`,
    },
  ],
});

describe('a cluster with default settings', () => {
  it.each([33, 34, 35, 36, 37])('has no diagnostics in Kubernetes 1.%s', async (minor) => {
    expect(await diagnostics({ kubernetesVersion: `v1.${minor}.1` }, 3)).toEqual([]);
  });

  it('has no diagnostics in a patch release that is newer than bootstrap', async () => {
    expect(await diagnostics({ kubernetesVersion: 'v1.37.9' })).toEqual([]);
  });

  it('has no diagnostics with an etcd minor version other than the default', async () => {
    expect(await diagnostics({ kubernetesVersion: 'v1.33.1', etcd: { local: { imageTag: '3.6.16-0' } } })).toEqual([]);
    expect(await diagnostics({ kubernetesVersion: 'v1.36.2', etcd: { local: { imageTag: '3.5.33-0' } } })).toEqual([]);
  });
});

describe('an etcd with a known vulnerability', () => {
  it('is reported at its image tag, with the recommended tag', async () => {
    expect(await diagnostics({ etcd: { local: { imageTag: '3.6.8-0' } } }, 3)).toEqual([
      `warning spec.etcd.local.imageTag: etcd 3.6.8-0 has a known vulnerability: any client that can connect to its port can make it hang, without a certificate (GHSA-6vch-q96h-7gc3); use ${newestEtcdTag('3.6')}`,
    ]);
  });
});

describe('flags', () => {
  it('an invalid flag is reported at its position in the cluster file', async () => {
    expect(await diagnosticsOf(specOf(1, { apiServer: { extraArgs: { 'no-such-flag': 1 } } }))).toEqual([
      expect.stringMatching(
        /^error cluster\.yaml:1:\d+: spec\.apiServer\.extraArgs\.no-such-flag: kube-apiserver 1\.36 has no flag --no-such-flag/,
      ),
    ]);
  });

  it('the errors of all components are reported in one run, and are not repeated for each node', async () => {
    const bad = { extraArgs: { 'max-requests-inflight': 'banana' } };
    const found = await diagnostics(
      {
        apiServer: bad,
        scheduler: { extraArgs: { nope: 1 } },
        kubelet: { extraArgs: { nope: null }, config: { maxPod: 5 } },
        etcd: { local: { extraArgs: { 'snapshot-count': 'x' } } },
      },
      3,
    );
    expect(found).toHaveLength(5);
  });

  it('a deprecated flag causes a warning', async () => {
    expect(await diagnostics({ kubelet: { extraArgs: { 'max-pods': 50 } } })).toEqual([
      'warning spec.kubelet.extraArgs.max-pods: kubelet 1.36: --max-pods is deprecated; set spec.kubelet.config.maxPods instead',
    ]);
  });

  it('an invalid flag from a patch is reported at the patch', async () => {
    const patches = [
      {
        target: 'kube-scheduler',
        type: 'json',
        patch: [{ op: 'add', path: '/spec/containers/0/command/-', value: '--nope=1' }],
      },
    ];
    expect(await diagnostics({ patches })).toEqual([
      'error spec.patches[0].patch: kube-scheduler 1.36 has no flag --nope',
    ]);
  });
});

describe('files that flags refer to', () => {
  it('must be on a volume; the hint shows the one to add', async () => {
    expect(
      await diagnostics({ apiServer: { extraArgs: { 'audit-policy-file': '/etc/kubernetes/audit/policy.yaml' } } }),
    ).toEqual([
      'error spec.apiServer.extraArgs.audit-policy-file: --audit-policy-file: no volume of kube-apiserver is mounted at /etc/kubernetes/audit/policy.yaml; add to spec.apiServer.extraVolumes: {name: etc-kubernetes-audit, hostPath: /etc/kubernetes/audit, mountPath: /etc/kubernetes/audit, readOnly: true, pathType: Directory}; and the file to spec.files: {path: /etc/kubernetes/audit/policy.yaml, source: policy.yaml}',
    ]);
  });

  it('writing outside of a volume causes a warning, and writing to a read-only volume is reported', async () => {
    expect(await diagnostics({ apiServer: { extraArgs: { 'audit-log-path': '/var/log/k8s/audit.log' } } })).toEqual([
      expect.stringMatching(
        /^warning spec\.apiServer\.extraArgs\.audit-log-path: what kube-apiserver writes to .* is lost/,
      ),
    ]);
    expect(
      await diagnostics({ apiServer: { extraArgs: { 'audit-log-path': '/etc/kubernetes/pki/audit.log' } } }),
    ).toEqual([expect.stringContaining('the volume "k8s-certs" is mounted read-only at /etc/kubernetes/pki')]);
    expect(await diagnostics({ apiServer: { extraArgs: { 'audit-log-path': '-' } } })).toEqual([]);
  });

  it('a file that the component reloads causes a warning if it is mounted as a single file', async () => {
    const volume = {
      name: 'authn',
      hostPath: '/etc/kubernetes/authn.yaml',
      mountPath: '/etc/kubernetes/authn.yaml',
      pathType: 'File',
    };
    const authorization =
      'apiVersion: apiserver.config.k8s.io/v1\nkind: AuthorizationConfiguration\nauthorizers: [{type: Node, name: node}, {type: RBAC, name: rbac}]\n';
    const apiServer = { extraArgs: { 'authorization-config': '/etc/kubernetes/authn.yaml' }, extraVolumes: [volume] };
    const files = [{ path: '/etc/kubernetes/authn.yaml', content: authorization }];
    expect(await diagnostics({ apiServer, files })).toEqual([
      expect.stringMatching(
        /^warning spec\.apiServer\.extraVolumes\[0\]: .*would not see a new file.*; move it to a separate directory/,
      ),
    ]);
    const own = '/etc/kubernetes/authn/config.yaml';
    const alone = { name: 'authn', hostPath: own, mountPath: own, pathType: 'File' };
    const found = await diagnostics({
      apiServer: { extraArgs: { 'authorization-config': own }, extraVolumes: [alone] },
      files: [{ path: own, content: authorization }],
    });
    expect(found).toEqual([
      expect.stringContaining('; mount its directory: hostPath and mountPath /etc/kubernetes/authn'),
    ]);
  });

  it('the FlexVolume directory needs no volume, because the process creates it', async () => {
    const extraArgs = { 'flex-volume-plugin-dir': '/usr/libexec/kubernetes/kubelet-plugins/volume/exec' };
    expect(await diagnostics({ controllerManager: { extraArgs } })).toEqual([]);
  });

  it('two volumes cannot be mounted at the same path', async () => {
    const extraVolumes = [{ name: 'mine', hostPath: '/opt/certs', mountPath: '/etc/ssl/certs/' }];
    expect(await diagnostics({ apiServer: { extraVolumes } })).toEqual([
      expect.stringMatching(
        /^error spec\.apiServer\.extraVolumes\[0\]: .*"ca-certs" and "mine" are both mounted at .*; to replace the other volume, use its name \("ca-certs"\)/,
      ),
    ]);
  });
});

describe('ports', () => {
  it.each([
    [
      { apiServer: { bindPort: 10250 } },
      'spec.apiServer.bindPort: kube-apiserver (--secure-port): port 10250 is already used by kubelet (port)',
    ],
    [
      { apiServer: { extraArgs: { 'secure-port': 2379 } } },
      'spec.apiServer.extraArgs.secure-port: kube-apiserver (--secure-port): port 2379 is already used by etcd (--listen-client-urls)',
    ],
    [
      { scheduler: { extraArgs: { 'secure-port': 10257 } } },
      'spec.scheduler.extraArgs.secure-port: kube-scheduler (--secure-port): port 10257 is already used by kube-controller-manager',
    ],
    [
      { kubelet: { config: { healthzPort: 10259 } } },
      'spec.kubelet.config.healthzPort: kubelet (healthzPort): port 10259 is already used by kube-scheduler',
    ],
    [
      { etcd: { local: { extraArgs: { 'listen-metrics-urls': 'http://127.0.0.1:10248' } } } },
      'spec.etcd.local.extraArgs.listen-metrics-urls: etcd (--listen-metrics-urls): port 10248 is already used by kubelet (healthzPort)',
    ],
  ])('a port that two processes use is an error: %j', async (more, message) => {
    expect((await diagnostics(more)).filter((diagnostic) => diagnostic.includes('is already used by'))).toEqual([
      expect.stringContaining(`error ${message}`),
    ]);
  });

  it('a conflict with a kube-proxy port is only a warning, because kube-proxy may not be installed', async () => {
    expect(await diagnostics({ controllerManager: { extraArgs: { 'secure-port': 10249 } } })).toEqual([
      expect.stringContaining(
        'warning spec.controllerManager.extraArgs.secure-port: kube-controller-manager (--secure-port): port 10249 is already used by kube-proxy (metrics)',
      ),
    ]);
  });

  it('may be the same on different addresses', async () => {
    const etcd = { local: { extraArgs: { 'listen-metrics-urls': 'http://10.0.0.11:10259' } } };
    expect(await diagnostics({ etcd })).toEqual([]);
  });
});

describe('probes', () => {
  it.each([
    [
      { controllerManager: { extraArgs: { 'secure-port': 0 } } },
      'spec.controllerManager.extraArgs.secure-port: kube-controller-manager: its probes connect to HTTPS 127.0.0.1:10257, but it listens on no port',
    ],
    [
      { etcd: { local: { extraArgs: { 'listen-metrics-urls': null } } } },
      'spec.etcd.local.extraArgs.listen-metrics-urls: etcd: its probes connect to HTTP 127.0.0.1:2381, but it listens on HTTPS 127.0.0.1:2379',
    ],
    [
      {
        patches: [
          {
            target: 'kube-scheduler',
            type: 'json',
            patch: [{ op: 'replace', path: '/spec/containers/0/ports/0/containerPort', value: 1234 }],
          },
        ],
      },
      'spec.patches[0].patch: kube-scheduler: its probes connect to HTTPS 127.0.0.1:1234, but it listens on HTTPS 127.0.0.1:10259',
    ],
    [
      {
        patches: [
          {
            target: 'kube-scheduler',
            type: 'json',
            patch: [{ op: 'replace', path: '/spec/containers/0/startupProbe/httpGet/scheme', value: 'HTTP' }],
          },
        ],
      },
      'spec.patches[0].patch: kube-scheduler: its probes connect to HTTP 127.0.0.1:10259, but it listens on HTTPS 127.0.0.1:10259',
    ],
    [
      {
        patches: [
          {
            target: 'kube-scheduler',
            type: 'json',
            patch: [{ op: 'remove', path: '/spec/containers/0/livenessProbe/httpGet/host' }],
          },
        ],
      },
      'spec.patches[0].patch: kube-scheduler: its probes connect to HTTPS 10.0.0.11:10259, but it listens on HTTPS 127.0.0.1:10259',
    ],
    [
      {
        patches: [
          { target: 'kube-scheduler', type: 'json', patch: [{ op: 'remove', path: '/spec/containers/0/ports' }] },
        ],
      },
      'its probes refer to a container port that does not exist',
    ],
  ])('a probe that can never succeed is an error: %j', async (more, message) => {
    expect(await diagnostics(more)).toEqual([expect.stringContaining(message)]);
  });

  it('API server probes need anonymous requests, and the hint shows how to allow only these', async () => {
    expect(await diagnostics({ apiServer: { extraArgs: { 'anonymous-auth': false } } })).toEqual([
      expect.stringMatching(
        /^error spec\.apiServer\.extraArgs\.anonymous-auth: --anonymous-auth: the kubelet's probes of \/livez and \/readyz would be rejected.*AuthenticationConfiguration \(apiserver\.config\.k8s\.io\/v1\): anonymous: \{enabled: true, conditions: \[\{path: \/livez\}, \{path: \/readyz\}, \{path: \/api\/v1\/namespaces\/kube-public\/configmaps\/cluster-info\}\]\}$/,
      ),
    ]);
    expect(await diagnostics(authn('anonymous: {enabled: true, conditions: [{path: /livez}]}'))).toEqual([
      expect.stringContaining("the kubelet's probes of /readyz would be rejected"),
    ]);
    expect(await diagnostics(authn('anonymous: {enabled: false}'))).toEqual([
      expect.stringContaining("the kubelet's probes of /livez and /readyz would be rejected"),
    ]);
    expect(await diagnostics(authn('anonymous: {enabled: true}', { 'anonymous-auth': true }))).toEqual([
      expect.stringContaining('cannot be used together'),
    ]);
    expect(
      await diagnostics(authn('anonymous: {enabled: true, conditions: [{path: /livez}, {path: /readyz}]}')),
    ).toEqual([]);
    expect(await diagnostics(authn('jwt: []'))).toEqual([]);
  });
});

describe('processes of one node', () => {
  it('must connect to etcd at a URL that it listens on', async () => {
    const listen = (url: string) => ({ etcd: { local: { extraArgs: { 'listen-client-urls': url } } } });
    expect(await diagnostics(listen('https://10.0.0.11:2379'))).toEqual([
      'error spec.etcd.local.extraArgs.listen-client-urls: kube-apiserver connects to etcd at https://127.0.0.1:2379, but it listens for them at https://10.0.0.11:2379',
    ]);
    expect(await diagnostics(listen('https://0.0.0.0:2379'))).toEqual([]);
    const peers = { etcd: { local: { extraArgs: { 'listen-peer-urls': 'https://10.0.0.11:3380' } } } };
    expect(await diagnostics(peers)).toEqual([
      expect.stringContaining(
        'other members connect to etcd at https://10.0.0.11:2380, but it listens for them at https://10.0.0.11:3380',
      ),
    ]);
  });

  it('an API server that listens only on loopback causes a warning', async () => {
    expect(await diagnostics({ apiServer: { extraArgs: { 'bind-address': '127.0.0.1' } } })).toEqual([
      expect.stringMatching(
        /^warning spec\.apiServer\.extraArgs\.bind-address: kube-apiserver listens on 127\.0\.0\.1 only/,
      ),
    ]);
  });
});

describe('settings that are merged into a pod', () => {
  it('must result in a valid Pod', async () => {
    const patches = [
      { target: 'kube-apiserver', patch: { spec: { terminationGracePeriodSeconds: 5 } } },
      { target: 'kube-apiserver', patch: { spec: { hostNetwrk: true, dnsPolicy: 'clusterfirst' } } },
      { target: 'etcd', patch: { metadata: { name: 'other', namespace: 'default' } } },
      { target: 'kube-scheduler', patch: { kind: 'Deployment' } },
      {
        target: 'kube-controller-manager',
        type: 'json',
        patch: [{ op: 'replace', path: '/spec/containers/0/imag', value: 'x' }],
      },
    ];
    expect(await diagnostics({ patches })).toEqual([
      'error spec.patches[1].patch: kube-apiserver: spec.hostNetwrk: unknown field; the kubelet would silently ignore it; did you mean "hostNetwork"?',
      'error spec.patches[1].patch: kube-apiserver: spec.dnsPolicy: "clusterfirst" is not one of ClusterFirst, ClusterFirstWithHostNet, Default, None; did you mean "ClusterFirst"?',
      'error spec.patches[2].patch: etcd: metadata.name must stay "etcd"',
      'error spec.patches[2].patch: etcd: metadata.namespace must stay "kube-system"',
      'error spec.patches[3].patch: kube-scheduler: kind must be "Pod"',
      'error spec.patches[4].patch: operation 1 on kube-controller-manager: nothing exists at /spec/containers/0/imag',
    ]);
  });

  it('must not set a resource limit below the request', async () => {
    expect(await diagnostics({ apiServer: { resources: { limits: { cpu: '100m' } } } })).toEqual([
      'error spec.apiServer.resources.limits.cpu: kube-apiserver: the limit of cpu is 100m, less than the 250m that it requests; also set requests.cpu',
    ]);
    expect(await diagnostics({ etcd: { local: { resources: { limits: { cpu: 1, memory: '0.1Gi' } } } } })).toEqual([]);
  });

  it('must not take environment variables from a Secret, which static pods cannot use', async () => {
    const extraEnvs = [{ name: 'A', valueFrom: { secretKeyRef: { name: 'x', key: 'y' } } }];
    expect(await diagnostics({ scheduler: { extraEnvs } })).toEqual([
      'error spec.scheduler.extraEnvs: kube-scheduler: spec.containers[0].env[0].valueFrom.secretKeyRef: a static pod cannot use a Secret: the kubelet of 1.36 rejects the pod; write the value, or let the program read a file of the node',
    ]);
  });

  it('an etcd patch causes a warning if etcd is external', async () => {
    const etcd = { external: { endpoints: ['https://10.9.9.9:2379'], caFile: '/etc/etcd/ca.crt' } };
    expect(await diagnostics({ etcd, patches: [{ target: 'etcd', patch: {} }] })).toEqual([
      'warning spec.patches[0].patch: has no effect, because etcd is external',
    ]);
  });
});

describe("the kubelet's configuration", () => {
  it('is checked field by field', async () => {
    expect(await diagnostics({ kubelet: { config: { maxPod: 5, evictionHard: 3, staticPodPath: '/x' } } })).toEqual([
      'error spec.kubelet.config.maxPod: KubeletConfiguration of 1.36 has no field "maxPod"; did you mean "maxPods"?',
      'error spec.kubelet.config.evictionHard: 3 is not a map',
      'error spec.kubelet.config.staticPodPath: must stay "/etc/kubernetes/manifests": the manifests are installed there',
    ]);
  });

  it('has its errors reported where the value is set', async () => {
    const kubelet = { config: { imageGCLowThresholdPercent: 90 }, extraArgs: { 'eviction-hard': 'memory.avail<1Gi' } };
    expect((await diagnostics({ kubelet })).filter((diagnostic) => diagnostic.startsWith('error'))).toEqual([
      expect.stringMatching(/^error spec\.kubelet\.config\.imageGCLowThresholdPercent: .* must be less than/),
      expect.stringMatching(
        /^error spec\.kubelet\.extraArgs.*: --eviction-hard \(memory\.avail\): "memory\.avail" is not allowed/,
      ),
    ]);
  });

  it('an invalid value from a patch is reported with the name of its field', async () => {
    expect(await diagnostics({ patches: [{ target: 'kubeletconfiguration', patch: { maxPods: 'x' } }] })).toEqual([
      expect.stringMatching(/^error spec\.patches\[0\]\.patch: maxPods: "x" is not/),
    ]);
  });
});

describe('user-supplied files', () => {
  it.each([
    ['/etc/kubernetes/manifests/mine.yaml', 'the kubelet runs every file in /etc/kubernetes/manifests as a pod'],
    ['/etc/kubernetes/pki/ca.crt', 'is already a rendered file'],
    ['/etc/kubernetes/pki/ca.key', 'is already a rendered file'],
    ['/var/lib/kubelet/config.yaml', 'is already a rendered file'],
    ['/etc/kubernetes/pki', 'and the rendered file /etc/kubernetes/pki/'],
    ['/etc/kubernetes/admin.conf/x', 'and the rendered file /etc/kubernetes/admin.conf cannot both exist'],
    ['/var/lib/bootstrap/current', '/var/lib/bootstrap is reserved for the revisions of the node'],
  ])('must not be at %s', async (path, message) => {
    expect(await diagnostics({ files: [{ path, content: 'x' }] })).toEqual([
      expect.stringMatching(new RegExp(`^error spec\\.files\\[0\\][^:]*: .*${message.replaceAll('/', '\\/')}`)),
    ]);
  });
});
