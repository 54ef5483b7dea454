import { cpSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { beforeAll, describe, expect, test } from 'vitest';
import { parseDocument } from 'yaml';
import { bootstrap } from '../support/bootstrap.ts';
import { edit, must, NAMES, newHosts } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { CLUSTER, HOME, KUBE_BIN, ROOT } from '../support/places.ts';
import { ended, inHost, startRig } from '../support/rig.ts';
import { until } from '../support/until.ts';

const SCENARIO = 'read-only access';
const KUBECONFIG = join(HOME, 'ann.conf');
/** A clone of the cluster directory as stored in git: without keys and admin.conf. */
const CLONE = join(HOME, 'clone');

/** Runs a program as the user Ann, in her clone and without ssh in `PATH`. */
const runAsAnn = (...argv: readonly string[]) =>
  ended(startRig(['admin', '/usr/bin/env', 'PATH=/nowhere', ...argv], 'ignore', CLONE));

const asAnn = async (...args: readonly string[]) => {
  const began = performance.now();
  const program = join(ROOT, 'dist/bootstrap.cjs');
  const ran = await runAsAnn(process.execPath, program, ...args, '--kubeconfig', KUBECONFIG);
  return { ...ran, said: ran.stdout + ran.stderr, seconds: (performance.now() - began) / 1000 };
};

const canAnn = async (...what: readonly string[]) =>
  (await runAsAnn(join(KUBE_BIN, 'kubectl'), '--kubeconfig', KUBECONFIG, 'auth', 'can-i', ...what)).stdout.trim();

function clone(): void {
  rmSync(CLONE, { recursive: true, force: true });
  mkdirSync(CLONE);
  for (const name of ['cluster.yaml', 'ssh_config', 'pki', 'nodes'])
    cpSync(join(CLUSTER, name), join(CLONE, name), { recursive: true });
  for (const path of readdirSync(CLONE, { recursive: true, encoding: 'utf8' }))
    if (/\.(key|token)$|admin\.conf$/.test(path)) rmSync(join(CLONE, path));
}

/** Changes the cluster file in the clone, like a pull request. */
function change(path: string, value: unknown): void {
  const file = join(CLONE, 'cluster.yaml');
  const document = parseDocument(readFileSync(file, 'utf8'));
  document.setIn(path.split('.'), document.createNode(value));
  writeFileSync(file, String(document));
}

describe('a user with a read-only kubeconfig and a clone without keys', { timeout: 30 * 60_000 }, () => {
  beforeAll(async () => {
    await newHosts();
    // the profile `hardened` has an audit log and restricts anonymous requests
    edit({ 'spec.profiles': ['ha', 'hardened'] });
    must(await bootstrap('apply', '--yes'));
    must(await bootstrap('kubeconfig', 'ann', '--out', KUBECONFIG));
    clone();
  });

  test('sees that the cluster is healthy and that nothing needs to change', async () => {
    const status = await until('the cluster is healthy', async () => {
      const seen = await asAnn('status');
      return seen.status === 0 ? seen : undefined;
    });
    figure(SCENARIO, '`status` with only the API', status.seconds, 's');
    for (const node of NAMES) expect(status.stdout).toMatch(new RegExp(`^${node} +ok +ok +ok +ok +ok +-$`, 'm'));
    expect(status.stdout).toContain('3 of 3 members healthy, 2 needed: according to their pods');
    const plan = await asAnn('plan');
    figure(SCENARIO, '`plan` with only the API', plan.seconds, 's');
    expect(plan.status, plan.said).toBe(0);
    expect(plan.stdout).toContain('nothing to do according to the API');
    const certificates = await asAnn('certs', 'list');
    expect(certificates.status, certificates.said).toBe(0);
    expect(certificates.stdout).toMatch(/^ {2}apiserver +\S+ +\S+ +ok +same$/m);
    expect(certificates.stdout).not.toMatch(/misfit|missing|older|another/);
  });

  test('sees what a pull request would restart, like an administrator over SSH', async () => {
    change('spec.scheduler.extraArgs.v', 4);
    change('spec.kubelet.config.maxPods', 99);
    const plan = await asAnn('plan', '-o', 'json');
    expect(plan.status, plan.said).toBe(2);
    edit({ 'spec.scheduler.extraArgs': { v: 4 }, 'spec.kubelet.config.maxPods': 99 });
    const admins = await bootstrap('plan', '-o', 'json');
    expect(admins.status, admins.stderr).toBe(2);
    expect(effectsOf(plan.stdout)).toEqual(effectsOf(admins.stdout));
    expect((await asAnn('status')).stdout).toContain('the running pods differ from the cluster file');
  });

  test('sees a failed node, and only what is known about it', async () => {
    await inHost('cp3', 'systemctl stop kubelet; crictl stop $(crictl ps -q --name kube-apiserver)');
    const status = await until('the failure is reported', async () => {
      const seen = await asAnn('status');
      return /cp3 kubelet: it has not reported to the API/.test(seen.stdout) ? seen : undefined;
    });
    expect(status.status, status.said).toBe(2);
    expect(status.stdout).toMatch(/^cp3 +failing +unknown/m);
    expect(status.stdout).not.toContain('cannot be reached');
    await inHost('cp3', 'systemctl start kubelet');
    must(await bootstrap('apply', '--yes'));
  });

  test('cannot write, read Secrets or run commands in pods, and bootstrap attempts none of these', async () => {
    const refused = [
      ['get', 'secrets', '--all-namespaces'],
      ['get', 'secrets', '-n', 'kube-system'],
      ['get', 'nodes', '--subresource=proxy'],
      ['create', 'pods', '--subresource=exec', '-n', 'kube-system'],
      ['patch', 'configmaps', '-n', 'kube-system'],
      ['delete', 'nodes'],
      ['create', 'serviceaccounts', '--subresource=token', '-n', 'kube-system'],
      ['impersonate', 'users'],
    ];
    for (const what of refused) expect([what.join(' '), await canAnn(...what)]).toEqual([what.join(' '), 'no']);
    expect(await canAnn('list', 'pods', '-n', 'kube-system')).toBe('yes');
    const logs = await Promise.all(
      NAMES.map((node) => inHost(node, 'grep -h "bootstrap:reader:ann" /var/log/kubernetes/audit/*.log || true')),
    );
    const asked = logs
      .flatMap((log) => log.split('\n').filter(Boolean))
      .map((line) => JSON.parse(line) as AuditEvent)
      // without the access reviews of `kubectl auth can-i` above
      .filter(({ objectRef }) => objectRef?.apiGroup !== 'authorization.k8s.io');
    figure(SCENARIO, 'requests by Ann in the audit logs', asked.length);
    expect(asked.length).toBeGreaterThan(0);
    expect([...new Set(asked.map(({ verb }) => verb))].sort()).toEqual(['get', 'list']);
    expect(asked.filter(({ objectRef }) => objectRef?.resource === 'secrets')).toEqual([]);
    expect(asked.filter(({ responseStatus }) => responseStatus?.code === 403)).toEqual([]);
  });
});

interface AuditEvent {
  readonly verb: string;
  readonly objectRef?: { readonly apiGroup?: string; readonly resource?: string };
  readonly responseStatus?: { readonly code?: number };
}

interface PlanData {
  readonly nodes: readonly {
    readonly node: string;
    readonly files: readonly { readonly path: string; readonly diff: string | null }[];
    readonly pods: unknown;
    readonly kubelet: unknown;
  }[];
  readonly objects: readonly { readonly object: string }[];
}

/** Returns the changes and restarts on each node and the changes of API objects. */
function effectsOf(json: string) {
  const { nodes, objects } = JSON.parse(json) as PlanData;
  return {
    nodes: nodes
      .map(({ node, files, pods, kubelet }) => ({
        node,
        files: files.map(({ path, diff }) => ({ path, diff })),
        pods,
        kubelet,
      }))
      .sort((a, b) => (a.node < b.node ? -1 : 1)),
    objects: objects.map(({ object }) => object).sort(),
  };
}
