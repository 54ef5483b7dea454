#!/usr/bin/env node
// Compares the files that `bootstrap init` renders with those of the same kubeadm version for the same cluster.
//
//   node test/conformance/check.mjs [--scenarios DIR] [--record KUBEADM] [SCENARIO...]     from the project's root
//
// Each scenario directory contains a cluster.yaml and expected/<node>/{manifests,kubeconfig,kubelet,certs.json}.
// With --record, that kubeadm first writes expected/ from the scenario's kubeadm.yaml, which describes the same cluster with one node.
// Prints every difference with its path; the last line is "N passed, N failed". Exits 1 on any failure.
//
// Deliberate differences from kubeadm are listed in test/unlike-kubeadm.json: {"<path>": "why it is better, and where that was
// measured"}. Paths are written as in the output of this script, and * matches anything. Listed differences are counted, but do not fail.
import { execFileSync, spawnSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import {
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { createRequire } from 'node:module';
import { tmpdir } from 'node:os';
import { dirname, join, relative, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';
import { parseArgs } from 'node:util';

const project = process.cwd();
const YAML = createRequire(join(project, 'package.json'))('yaml');
const { bin } = JSON.parse(readFileSync(join(project, 'package.json'), 'utf8'));
const bootstrap = resolve(project, typeof bin === 'string' ? bin : bin.bootstrap);

if (!existsSync(bootstrap)) {
  console.error(`${bootstrap} does not exist; run \`npm run build\` first`);
  process.exit(64);
}

const { values: options, positionals: args } = parseArgs({
  options: { scenarios: { type: 'string' }, record: { type: 'string' } },
  allowPositionals: true,
});
if (options.record && !args.length) {
  console.error('--record needs the names of the scenarios');
  process.exit(64);
}
const root = resolve(options.scenarios ?? join(dirname(fileURLToPath(import.meta.url)), 'scenarios'));
const names = args.length ? args : readdirSync(root).sort();

const declared = join(project, 'test/unlike-kubeadm.json');
const onPurpose = (existsSync(declared) ? Object.keys(JSON.parse(readFileSync(declared, 'utf8'))) : []).map((path) => ({
  path,
  used: 0,
  is: new RegExp(
    `^${path
      .split('*')
      .map((part) => part.replace(/[.+?^${}()|[\]\\]/g, '\\$&'))
      .join('.*')}$`,
  ),
}));
/** Removes deliberate differences from a list of "PATH: problem". */
const undeclared = (problems) =>
  problems.filter((problem) => {
    const path = problem.slice(0, problem.search(/: (want|missing)/));
    const found = onPurpose.find(({ is }) => is.test(path));
    if (found) found.used++;
    return !found;
  });

const run = (dir, ...argv) =>
  spawnSync(process.execPath, [bootstrap, ...argv], { cwd: dir, encoding: 'utf8', timeout: 120_000 });
/** Treats our separate trust bundles (ca-bundle.crt) like ca.crt, which kubeadm uses for both purposes. */
const load = (file) => YAML.parse(readFileSync(file, 'utf8').replaceAll('ca-bundle.crt', 'ca.crt'));
const walk = (dir) =>
  readdirSync(dir, { withFileTypes: true }).flatMap((e) =>
    e.isDirectory() ? walk(join(dir, e.name)) : [join(dir, e.name)],
  );
const treeDigest = (dir) => {
  const hash = createHash('sha256');
  for (const file of walk(dir).sort())
    hash.update(`${relative(dir, file)}\0${statSync(file).mode & 0o777}\0`).update(readFileSync(file));
  return hash.digest('hex');
};

/** Removes differences without a meaning: empty status, our annotations, API defaults, and the order of unordered lists. */
function normalPod(pod) {
  delete pod.status;
  delete pod.metadata?.creationTimestamp;
  for (const key of Object.keys(pod.metadata?.annotations ?? {}))
    if (key.startsWith('bootstrap/')) delete pod.metadata.annotations[key];
  if (pod.metadata?.annotations && !Object.keys(pod.metadata.annotations).length) delete pod.metadata.annotations;
  const by = (key) => (a, b) => (a[key] < b[key] ? -1 : a[key] > b[key] ? 1 : 0);
  for (const c of pod.spec?.containers ?? []) {
    c.command = c.command?.reduce((flags, part) => {
      const [, name, value = ''] = /^(--[^=]+)=?(.*)$/s.exec(part) ?? [part, 'program', part];
      flags[name] ??= [];
      flags[name].push(value); // only the order of values of the same flag matters
      return flags;
    }, {});
    c.env?.sort(by('name'));
    for (const e of c.env ?? []) delete e.valueFrom?.fieldRef?.apiVersion;
    c.volumeMounts?.sort(by('mountPath'));
    for (const m of c.volumeMounts ?? []) if (m.readOnly === false) delete m.readOnly;
  }
  // the directory with a component's client certificate, which its kubeconfig refers to, is an addition
  const own = (pod.spec?.volumes ?? [])
    .filter((v) => /^\/etc\/kubernetes\/pki\/(scheduler|controller-manager)$/.test(v.hostPath?.path ?? ''))
    .map((v) => v.name);
  if (own.length) {
    pod.spec.volumes = pod.spec.volumes.filter((v) => !own.includes(v.name));
    for (const c of pod.spec.containers) c.volumeMounts = c.volumeMounts.filter((m) => !own.includes(m.name));
  }
  pod.spec?.volumes?.sort(by('name'));
  for (const v of pod.spec?.volumes ?? []) if (v.hostPath && !v.hostPath.type) delete v.hostPath.type;
  return pod;
}

/** Removes zero values from a KubeletConfiguration, because they mean the default like a missing field. */
function pruneZero(value) {
  if (Array.isArray(value)) return value;
  if (value === null || typeof value !== 'object') return ['0s', 0, '0', ''].includes(value) ? undefined : value;
  const out = {};
  for (const [k, v] of Object.entries(value)) {
    const p = pruneZero(v);
    if (p !== undefined) out[k] = p;
  }
  return Object.keys(out).length ? out : undefined;
}

function differences(want, got, path = '') {
  if (want && got && typeof want === 'object' && typeof got === 'object') {
    return [...new Set([...Object.keys(want), ...Object.keys(got)])].flatMap((k) =>
      differences(want[k], got[k], `${path}.${k}`),
    );
  }
  return Object.is(want, got) ? [] : [`${path}: want ${JSON.stringify(want)}, got ${JSON.stringify(got)}`];
}

function certFacts(pem) {
  const text = execFileSync('openssl', ['x509', '-noout', '-text'], { input: pem, encoding: 'utf8' });
  const one = (re) => re.exec(text)?.[1]?.trim() ?? '';
  const list = (re) =>
    one(re)
      .split(',')
      .map((s) => s.trim())
      .filter(Boolean)
      .sort();
  const tight = (s) => s.replace(/\s*=\s*/g, '=');
  const hours = (Date.parse(one(/Not After : (.*)/)) - Date.parse(one(/Not Before: (.*)/))) / 3_600_000;
  return {
    subject: tight(one(/Subject: (.*)/)),
    issuer: tight(one(/Issuer: (.*)/)),
    publicKey: one(/Public Key Algorithm: (.*)/),
    bits: Number(one(/Public-Key: \((\d+) bit\)/)),
    signature: one(/Signature Algorithm: (.*)/),
    keyUsage: list(/Key Usage: critical\n\s+(.*)/),
    extKeyUsage: list(/Extended Key Usage:.*\n\s+(.*)/),
    basicConstraints: one(/Basic Constraints: critical\n\s+(.*)/),
    san: list(/Subject Alternative Name:.*\n\s+(.*)/),
    lifetimeHours: Math.round(hours),
    aki: /Authority Key Identifier/.test(text),
  };
}

function compareCerts(want, pem, label) {
  const got = certFacts(pem);
  const problems = [];
  // Allowed: cRLSign in addition to keyCertSign on a CA, and a lifetime that differs by up to an hour.
  if (want.basicConstraints.startsWith('CA:TRUE')) {
    got.keyUsage = got.keyUsage.filter((u) => u !== 'CRL Sign');
    want.keyUsage = want.keyUsage.filter((u) => u !== 'CRL Sign');
    got.basicConstraints = got.basicConstraints.replace(/, pathlen:\d+/, '');
  }
  if (Math.abs(want.lifetimeHours - got.lifetimeHours) <= 1) got.lifetimeHours = want.lifetimeHours;
  if (got.aki && want.basicConstraints.startsWith('CA:TRUE')) got.aki = want.aki;
  problems.push(...differences(want, got, label));
  return problems;
}

function checkNode(expected, rendered) {
  const problems = [];
  const k8s = join(rendered, 'etc/kubernetes');
  const manifests = join(expected, 'manifests');
  const want = readdirSync(manifests).sort();
  const got = existsSync(join(k8s, 'manifests')) ? readdirSync(join(k8s, 'manifests')).sort() : [];
  problems.push(...differences(want, got, 'manifests/'));
  for (const file of want.filter((f) => got.includes(f))) {
    problems.push(
      ...differences(normalPod(load(join(manifests, file))), normalPod(load(join(k8s, 'manifests', file))), file),
    );
  }
  for (const file of readdirSync(join(expected, 'kubeconfig'))) {
    const path = join(k8s, file);
    if (!existsSync(path)) {
      problems.push(`${file}: missing`);
      continue;
    }
    const strip = (c) => {
      for (const x of c.clusters) {
        delete x.cluster['certificate-authority-data'];
        delete x.cluster['certificate-authority'];
      }
      for (const x of c.users) x.user = {};
      delete c.preferences;
      return c;
    };
    problems.push(...differences(strip(load(join(expected, 'kubeconfig', file))), strip(load(path)), file));
    if ((statSync(path).mode & 0o777) !== 0o600) problems.push(`${file}: mode is not 0600`);
  }
  const kubelet = join(expected, 'kubelet/config.yaml');
  if (existsSync(kubelet)) {
    const path = join(rendered, 'var/lib/kubelet/config.yaml');
    if (!existsSync(path)) problems.push('var/lib/kubelet/config.yaml: missing');
    else {
      const [want, got] = [load(kubelet), load(path)];
      if (!want.containerRuntimeEndpoint) delete got.containerRuntimeEndpoint; // kubeadm 1.33 sets it as a flag
      problems.push(...differences(pruneZero(want), pruneZero(got), 'kubelet config'));
    }
  }
  const certs = JSON.parse(readFileSync(join(expected, 'certs.json'), 'utf8'));
  for (const [name, facts] of Object.entries(certs)) {
    let pem;
    if (name.startsWith('kubeconfig/')) {
      const path = join(k8s, name.slice('kubeconfig/'.length));
      if (!existsSync(path)) continue;
      const { user } = load(path).users[0];
      if (user['client-certificate-data']) pem = Buffer.from(user['client-certificate-data'], 'base64').toString();
      else {
        const file = join(rendered, user['client-certificate'] ?? '(no client certificate)');
        if (!existsSync(file)) {
          problems.push(`${name}: client certificate ${user['client-certificate']} is not among the node's files`);
          continue;
        }
        pem = readFileSync(file, 'utf8');
      }
    } else {
      const path = join(k8s, 'pki', name);
      if (!existsSync(path)) {
        problems.push(`pki/${name}: missing`);
        continue;
      }
      pem = readFileSync(path, 'utf8');
      const ca = { kubernetes: 'ca.crt', 'etcd-ca': 'etcd/ca.crt', 'front-proxy-ca': 'front-proxy-ca.crt' }[
        facts.issuer.replace('CN=', '')
      ];
      const verify = spawnSync('openssl', ['verify', '-x509_strict', '-CAfile', join(k8s, 'pki', ca), path], {
        encoding: 'utf8',
      });
      if (verify.status !== 0)
        problems.push(`pki/${name}: openssl verify: ${(verify.stderr || verify.stdout).trim().split('\n')[0]}`);
    }
    problems.push(...compareCerts(facts, pem, `cert ${name}`));
  }
  for (const path of walk(rendered)) {
    const secret = /PRIVATE KEY|client-key-data/.test(readFileSync(path, 'utf8'));
    if (secret && statSync(path).mode & 0o077)
      problems.push(`${relative(rendered, path)}: contains a private key, but other users can read it`);
  }
  return problems;
}

/** Runs kubeadm in an empty root directory without a network, and keeps its files without their keys. */
function record(kubeadm, scenario) {
  const config = readFileSync(join(scenario, 'kubeadm.yaml'), 'utf8');
  const { kubernetesVersion, nodeRegistration } = Object.assign(
    {},
    ...YAML.parseAllDocuments(config).map((each) => each.toJS()),
  );
  const version = execFileSync(kubeadm, ['version', '-o', 'short'], { encoding: 'utf8' }).trim();
  if (version !== kubernetesVersion)
    throw new Error(`${kubeadm} is ${version}, but kubeadm.yaml has ${kubernetesVersion}`);

  const machine = mkdtempSync(join(tmpdir(), 'conformance-kubeadm-'));
  try {
    writeFileSync(join(machine, 'kubeadm.yaml'), config);
    for (const phase of ['certs all', 'kubeconfig all', 'control-plane all', 'etcd local', 'kubelet-start']) {
      const argv = ['init', 'phase', ...phase.split(' '), '--rootfs', machine, '--config', '/kubeadm.yaml'];
      execFileSync('unshare', ['--map-root-user', '--net', kubeadm, ...argv], {
        env: { PATH: process.env.PATH },
        stdio: 'pipe',
      });
    }

    const k8s = join(machine, 'etc/kubernetes');
    const expected = join(scenario, 'expected', nodeRegistration.name);
    rmSync(dirname(expected), { recursive: true, force: true });
    cpSync(join(k8s, 'manifests'), join(expected, 'manifests'), { recursive: true });
    cpSync(join(machine, 'var/lib/kubelet/config.yaml'), join(expected, 'kubelet/config.yaml'));

    const certificates = walk(join(k8s, 'pki'))
      .filter((file) => file.endsWith('.crt'))
      .sort();
    const certs = Object.fromEntries(
      certificates.map((file) => [relative(join(k8s, 'pki'), file), certFacts(readFileSync(file))]),
    );
    mkdirSync(join(expected, 'kubeconfig'));
    for (const file of ['admin.conf', 'controller-manager.conf', 'kubelet.conf', 'scheduler.conf']) {
      const text = readFileSync(join(k8s, file), 'utf8');
      certs[`kubeconfig/${file}`] = certFacts(
        Buffer.from(YAML.parse(text).users[0].user['client-certificate-data'], 'base64'),
      );
      writeFileSync(join(expected, 'kubeconfig', file), text.replace(/(?<=-data: ).*/g, '<BASE64-PEM-STRIPPED>'));
    }
    writeFileSync(join(expected, 'certs.json'), `${JSON.stringify(certs, null, 1)}\n`);
  } finally {
    rmSync(machine, { recursive: true, force: true });
  }
}

let passed = 0;
let failed = 0;
for (const name of names) {
  const dir = mkdtempSync(join(tmpdir(), 'conformance-'));
  const problems = [];
  try {
    if (options.record) record(resolve(options.record), join(root, name));
    writeFileSync(join(dir, 'cluster.yaml'), readFileSync(join(root, name, 'cluster.yaml')));
    const init = run(dir, 'init');
    if (init.status !== 0)
      problems.push(
        `init exits ${init.status}: ${(init.stderr || init.stdout || String(init.error ?? '')).trim().slice(0, 600)}`,
      );
    else {
      for (const node of readdirSync(join(root, name, 'expected'))) {
        const rendered = join(dir, 'nodes', node);
        if (!existsSync(rendered)) problems.push(`nodes/${node}: missing`);
        else
          problems.push(
            ...undeclared(checkNode(join(root, name, 'expected', node), rendered)).map((p) => `${node}: ${p}`),
          );
      }
      const before = treeDigest(join(dir, 'nodes'));
      const again = run(dir, 'render');
      if (again.status !== 0) problems.push(`render exits ${again.status}: ${again.stderr.trim().slice(0, 300)}`);
      else if (treeDigest(join(dir, 'nodes')) !== before) problems.push('a second render changed the output');
    }
  } catch (error) {
    problems.push(`check itself: ${error.stack}`);
  } finally {
    if (problems.length && process.env.KEEP) cpSync(dir, join(process.env.KEEP, name), { recursive: true });
    rmSync(dir, { recursive: true, force: true });
  }
  if (problems.length) {
    failed++;
    console.log(`not ok ${name}`);
    for (const p of problems) console.log(`  ${p}`);
  } else {
    passed++;
    console.log(`ok ${name}`);
  }
}
const used = onPurpose.filter((each) => each.used);
if (used.length)
  console.log(`deliberate differences from kubeadm: ${used.map(({ path, used }) => `${path} (${used}x)`).join(', ')}`);
for (const { path } of onPurpose.filter((each) => !each.used))
  console.log(`listed in test/unlike-kubeadm.json, but not found in these scenarios: ${path}`);
console.log(`${passed} passed, ${failed} failed`);
process.exit(failed ? 1 : 0);
