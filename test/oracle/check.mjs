#!/usr/bin/env node
/**
 * Compares `bootstrap config validate` with the real programs: starts each program with the rendered flags and the setting of a case, and observes whether it exits.
 *
 *   node test/oracle/check.mjs --bin DIR [--program dist/bootstrap.cjs] [--cases cases.json] [--component NAME]
 *                              [--only REGEXP] [--list all|differ|none] [--record] [--resume] [--keep-logs DIR]
 *
 * --bin       directory with kube-apiserver, kube-controller-manager, kube-scheduler, kubelet; missing programs are skipped.
 *             If it has no etcd, the one in PATH is used. The kubelet's container runtime is fakecri.mjs.
 * --record    writes the results to the file of the cases
 * --resume    skips cases that have a result for this minor version
 *
 * Everything runs in its own user, network, mount and PID namespaces with only a loopback interface, in a root made of the rendered files. Root is not needed.
 * `npm run validation` uses the recorded results instead, and needs no programs.
 */
import { spawn, spawnSync } from 'node:child_process';
import { cpSync, existsSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';
import { parseArgs } from 'node:util';
import { ADDRESS, clusterFile, merge, DIRECTORY as OURS } from './cluster-file.mjs';
import { serveCri } from './fakecri.mjs';
import { isIdle } from './idle.mjs';

const { values: options } = parseArgs({
  options: {
    program: { type: 'string', default: fileURLToPath(new URL('../../dist/bootstrap.cjs', import.meta.url)) },
    bin: { type: 'string' },
    cases: { type: 'string', default: join(dirname(fileURLToPath(import.meta.url)), 'cases.json') },
    component: { type: 'string' },
    only: { type: 'string' },
    list: { type: 'string', default: 'differ' },
    record: { type: 'boolean', default: false },
    resume: { type: 'boolean', default: false },
    'keep-logs': { type: 'string' },
  },
});
if (!options.bin) {
  console.error('usage: check.mjs --bin DIR [--component NAME] [--only REGEXP] …');
  process.exit(64);
}

if (!process.env.ORACLE_INSIDE) {
  const flags = [
    '--user',
    '--map-root-user',
    '--net',
    '--uts',
    '--mount',
    '--pid',
    '--mount-proc',
    '--fork',
    '--kill-child',
  ];
  const work = mkdtempSync(join(tmpdir(), 'oracle-'));
  const inside = spawn('unshare', [...flags, process.execPath, ...process.argv.slice(1)], {
    stdio: 'inherit',
    env: { ...process.env, ORACLE_INSIDE: work },
  });
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(signal, () => inside.kill('SIGKILL'));
  const code = await new Promise((done) => inside.on('close', (status) => done(status ?? 1)));
  rmSync(work, { recursive: true, force: true });
  process.exit(code);
}

const { errorsOf, recordedIn, withResult } = await import('./validate-cases.ts');

const PROGRAM = resolve(options.program);
const BIN = resolve(options.bin);
const work = process.env.ORACLE_INSIDE;
const root = join(work, 'root');
const cluster = join(work, 'cluster');
/** Rendered files of a cluster file without special settings. */
const base = join(work, 'base');
const began = Date.now();

/** In this order: each needs those before it. */
const COMPONENTS = ['etcd', 'kube-apiserver', 'kube-controller-manager', 'kube-scheduler', 'kubelet'];

/** Output that shows that a program has accepted its configuration. */
const SIGNS = {
  etcd: /ready to serve client requests/,
  'kube-apiserver': /Serving securely/,
  'kube-controller-manager': /Attempting to acquire leader lease|Starting GC controller/,
  'kube-scheduler': /Serving securely|Attempting to acquire leader lease/,
  // The kubelet's last step before it runs pods. In this namespace it cannot continue.
  kubelet: /Updating kernel flag failed|Failed to start ContainerManager|Starting kubelet main sync loop/,
};
/** kube-apiserver has all of its APIs. It then needs almost as long again for its OpenAPI documents. */
const APIS_INSTALLED = /Adding GroupVersion apiregistration\.k8s\.io v1|Serving securely/;
/** Flags that it still reads after that. */
const SERVING_FLAGS = /^(?:tls-|disable-http2|http2-|runtime-config|feature-gates|emulat)/;
const DEEP_SIGNS = {
  // The API server syncs some caches before it serves requests, so only look for output after that.
  'kube-apiserver': /Serving securely.*(?:Caches are synced|system priority classes are created)/s,
  'kube-controller-manager': /Starting GC controller|"Starting controller" name="replicaset"/,
  'kube-scheduler': /Successfully acquired lease/,
};

function sh(command, ...args) {
  const done = spawnSync(command, args, { encoding: 'utf8' });
  if (done.status !== 0) throw new Error(`${command} ${args.join(' ')}: ${done.stderr || done.error}`);
  return done.stdout;
}

/** Parses the subset of YAML that `bootstrap` writes: block maps and lists, plain and double-quoted scalars, {} and []. */
function readYaml(text) {
  const lines = text.split('\n').flatMap((line) => {
    if (!line.trim() || /^\s*#/.test(line) || line === '---') return [];
    return [{ indent: line.search(/\S/), text: line.trim() }];
  });
  let at = 0;
  const scalar = (word) => {
    if (word === '{}') return {};
    if (word === '[]') return [];
    if (word.startsWith('"') || word.startsWith('[') || word.startsWith('{')) return JSON.parse(word);
    if (word.startsWith("'")) return word.slice(1, -1).replaceAll("''", "'");
    if (/^(true|false)$/.test(word)) return word === 'true';
    if (/^(null|~)$/.test(word)) return null;
    return /^-?\d+(\.\d+)?$/.test(word) ? Number(word) : word;
  };
  const block = (indent) => {
    if (lines[at].text.startsWith('- ')) {
      const list = [];
      while (at < lines.length && lines[at].indent === indent && lines[at].text.startsWith('- ')) {
        const rest = lines[at].text.slice(2);
        if (/^[\w.-]+:( |$)/.test(rest)) {
          lines[at] = { indent: indent + 2, text: rest };
          list.push(block(indent + 2));
        } else {
          at++;
          list.push(scalar(rest));
        }
      }
      return list;
    }
    const map = {};
    while (at < lines.length && lines[at].indent === indent && !lines[at].text.startsWith('- ')) {
      const [, key, value] = /^("[^"]*"|[^:]+(?::[^ :]+)*):(?: (.*))?$/.exec(lines[at].text);
      at++;
      const name = key.startsWith('"') ? JSON.parse(key) : key;
      const next = lines[at];
      const isBelow = next && (next.indent > indent || (next.indent === indent && next.text.startsWith('- ')));
      map[name] = value !== undefined && value !== '' ? scalar(value) : isBelow ? block(next.indent) : null;
    }
    return map;
  };
  return lines.length ? block(lines[0].indent) : {};
}

const pathOf = (name) =>
  [BIN, ...(name === 'etcd' ? process.env.PATH.split(':') : [])]
    .map((directory) => join(directory, name))
    .find(existsSync);
const versionOf = (name) => /v?(\d+\.\d+\.\d+)/.exec(sh(pathOf(name), '--version'))?.[1];
const has = (name) => pathOf(name) !== undefined;
const [minorSource] = ['kube-apiserver', 'kubelet', 'kube-scheduler', 'kube-controller-manager'].filter(has);
if (!minorSource) {
  console.error(`${options.bin} has no programs of Kubernetes: pass the directory with kube-apiserver as --bin`);
  process.exit(64);
}
const version = versionOf(minorSource);
const minor = Number(version.split('.')[1]);

function bootstrap(...args) {
  return spawnSync(process.execPath, [PROGRAM, ...args], { cwd: cluster, encoding: 'utf8' });
}

function writeFiles(directory, files = {}) {
  rmSync(directory, { recursive: true, force: true });
  mkdirSync(directory, { recursive: true });
  for (const [name, content] of Object.entries(files)) {
    const path = join(directory, name);
    mkdirSync(dirname(path), { recursive: true });
    writeFileSync(path, typeof content === 'string' ? content : JSON.stringify(content, null, 1));
  }
}

/** Returns the arguments of a program from a directory of rendered files. */
function rendered(tree, component) {
  if (component === 'kubelet') {
    const unit = readFileSync(join(tree, 'etc/systemd/system/kubelet.service.d/20-bootstrap.conf'), 'utf8');
    const line = unit.replaceAll('\\\n', ' ').match(/^ExecStart=(\S.*)$/m)[1];
    return [...line.matchAll(/"([^"]*)"|(\S+)/g)].map(([, quoted, plain]) => quoted ?? plain).slice(1);
  }
  const pod = readYaml(readFileSync(join(tree, `etc/kubernetes/manifests/${component}.yaml`), 'utf8'));
  return pod.spec.containers[0].command.slice(1).map(String);
}

function withFlags(args, flags = {}) {
  const names = new Set(Object.keys(flags));
  const kept = args.filter((arg) => !names.has(/^--([^=]+)/.exec(arg)?.[1]));
  const added = Object.entries(flags).flatMap(([name, value]) =>
    value === null ? [] : [value].flat().map((one) => `--${name}=${one}`),
  );
  return [...kept, ...added];
}

function launch(program, args) {
  const child = spawn('chroot', [root, `/bin/${program}`, ...args], {
    cwd: '/',
    // fewer threads and garbage collections need less CPU time
    env: { PATH: '/usr/local/sbin:/usr/sbin:/sbin:/usr/bin:/bin', HOME: '/root', GOMAXPROCS: '1', GOGC: '400' },
    stdio: ['ignore', 'pipe', 'pipe'],
  });
  const run = { child, output: '', ended: undefined, watchers: new Set() };
  const read = (data) => {
    run.output += data;
    for (const watcher of run.watchers) watcher();
  };
  child.stdout.on('data', read);
  child.stderr.on('data', read);
  child.on('close', (code, signal) => {
    run.ended = { code, signal };
    for (const watcher of run.watchers) watcher();
  });
  return run;
}

const TICK_MS = 100;
const LIMIT_MS = 600_000;
/** Some settings, such as a period of 0, keep a program busy for ever after it has started. */
const LIMIT_AFTER_SIGN_MS = 20_000;
const NEVER = /(?!)/;

/**
 * Waits until the output matches `sign`, the program exits, or all programs have been idle for this long. Time in which they work or
 * wait for a CPU does not count, so the load of the machine does not change the result.
 * @returns `sign`, `ended`, `idle`, or `busy` at the limit
 */
function follow(run, sign, idleMilliseconds, limit = LIMIT_MS) {
  const deadline = Date.now() + limit;
  let left = idleMilliseconds;
  return new Promise((done) => {
    const finish = (how) => {
      clearTimeout(timer);
      run.watchers.delete(look);
      done(how);
    };
    const look = () => {
      if (run.ended) finish('ended');
      else if (sign.test(run.output)) finish('sign');
    };
    // looking costs CPU time too, so it is rare while programs work
    const tick = () => {
      const isQuiet = isIdle();
      if (isQuiet) left -= TICK_MS;
      if (left <= 0) finish('idle');
      else if (Date.now() > deadline) finish('busy');
      else timer = setTimeout(tick, isQuiet ? TICK_MS : 5 * TICK_MS);
    };
    let timer = setTimeout(tick, Math.min(idleMilliseconds, 10 * TICK_MS));
    run.watchers.add(look);
    look();
  });
}

async function stop(run) {
  run.child.kill('SIGKILL');
  await follow(run, NEVER, Infinity);
}

/** Extracts the reason for an exit from the output. */
function reason(output) {
  // A lost leader election is only a consequence of the actual error.
  const lines = output.split('\n').filter((line) => line && !/leaderelection lost/.test(line));
  const find = (pattern) => lines.flatMap((line) => pattern.exec(line)?.[1] ?? []).at(-1);
  const block = /"command failed" err=<\n((?:\t.*\n)+)/.exec(output)?.[1];
  const found =
    block?.trim().replace(/\s*\n\s*/g, ' ') ??
    find(/"command failed" err="(.*)"\s*$/) ??
    find(/"msg":"command failed".*?"err":"(.*)"\}/) ??
    find(/^[Ee]rror: (.*)/) ??
    find(
      /"level":"(?:fatal|panic|warn|error)".*?"msg":"(?:failed to verify flags|error verifying flags|discovery failed|failed to start etcd)[^"]*".*?"error":"((?:\\.|[^"\\])*)"/,
    ) ??
    find(/^F\d{4} \S+ +\d+ (.*)/) ??
    find(/^panic: (.*)/) ??
    find(/"level":"(?:fatal|panic)".*?"msg":"(.*)"/) ??
    find(/"level":"error".*?"msg":"(.*)"/) ??
    find(/^E\d{4} \S+ +\d+ (.*)/) ??
    lines.at(-1) ??
    'exited without output';
  return found.replaceAll('\\"', '"').slice(0, 700);
}

let number = 0;
let isChanged = false;

/** Creates the hostPath volumes of a pod, like the kubelet. */
function makeDirectories(tree, component) {
  if (component === 'kubelet') return;
  const pod = readYaml(readFileSync(join(tree, `etc/kubernetes/manifests/${component}.yaml`), 'utf8'));
  for (const { hostPath } of pod.spec.volumes ?? []) {
    if (hostPath?.type === 'DirectoryOrCreate') mkdirSync(join(root, hostPath.path), { recursive: true });
  }
}

/**
 * Starts the real program with the settings of a case and observes whether it exits.
 * @param isPatient also waits for an error after the program's sign
 */
async function start(test, isPatient) {
  const { component } = test;
  number++;
  let tree = base;
  if (test.spec) {
    writeFiles(join(cluster, 'case'), test.files);
    writeFileSync(join(cluster, 'case.yaml'), clusterFile(test, version));
    const done = bootstrap('render', '-f', 'case.yaml');
    tree = join(cluster, 'nodes/cp1');
    if (done.status !== 0 || !existsSync(tree)) return { verdict: 'not run', says: '`bootstrap render` fails' };
  }
  if (isChanged || test.spec) cpSync(tree, root, { recursive: true });
  isChanged = test.spec !== undefined;
  makeDirectories(tree, component);
  let args = rendered(tree, component);
  if (!test.spec) args = withFlags(args, test.flags);
  writeFiles(join(root, OURS), test.files);
  const flags = new Set(args.map((arg) => /^--([^=]+)/.exec(arg)?.[1]));
  // Each case gets its own etcd prefix and Lease, so that it is not affected by earlier cases.
  const own = (flag, value) => (flags.has(flag) ? [] : [`--${flag}=${value}`]);
  if (component === 'kube-apiserver') args.push(...own('etcd-prefix', `/case-${number}`));
  if (component === 'kube-controller-manager' || component === 'kube-scheduler') {
    args.push(...own('leader-elect-resource-name', `case-${number}`));
  }
  if (component === 'etcd') {
    rmSync(join(root, 'var/lib/etcd'), { recursive: true, force: true });
    mkdirSync(join(root, 'var/lib/etcd'), { mode: 0o700 });
  }
  if (component === 'kubelet') {
    for (const name of readdirSync(join(root, 'var/lib/kubelet'))) {
      if (name !== 'pki') rmSync(join(root, 'var/lib/kubelet', name), { recursive: true, force: true });
    }
    let config = readYaml(readFileSync(join(tree, 'var/lib/kubelet/config.yaml'), 'utf8'));
    if (!test.spec) config = merge(config, test.config ?? {});
    config.containerRuntimeEndpoint = test.config?.containerRuntimeEndpoint ?? 'unix:///run/fakecri.sock';
    // From version 1.35 on, the kubelet rejects machines with cgroup v1 by default, which no case is about.
    if (!existsSync('/sys/fs/cgroup/cgroup.controllers')) config.failCgroupV1 ??= false;
    writeFileSync(join(root, 'var/lib/kubelet/config.yaml'), JSON.stringify(config, null, 1));
  }
  const run = launch(component, args);
  const mustServe = test.spec || Object.keys(test.flags ?? {}).some((flag) => SERVING_FLAGS.test(flag));
  const usualSign = component === 'kube-apiserver' && !mustServe ? APIS_INSTALLED : SIGNS[component];
  const sign = (test.deep && DEEP_SIGNS[component]) || usualSign;
  let how = await follow(run, sign, component === 'etcd' ? 4000 : test.deep ? 20_000 : 12_000);
  const hasSign = how === 'sign';
  // kube-apiserver's sign follows all of its checks, and then it works for seconds
  const hasLaterChecks = isPatient || component !== 'kube-apiserver';
  const wait = (test.waitSeconds ?? 0) * 1000 || (isPatient ? 3000 : TICK_MS);
  if (hasSign && hasLaterChecks) how = await follow(run, NEVER, wait, wait + LIMIT_AFTER_SIGN_MS);
  const { ended, output } = run;
  await stop(run);
  if (options['keep-logs']) {
    mkdirSync(options['keep-logs'], { recursive: true });
    writeFileSync(join(options['keep-logs'], `${test.id.replace(/[^\w.-]+/g, '_').slice(0, 120)}.log`), output);
  }
  if (how === 'busy' && !hasSign) return { verdict: 'not run', says: 'still busy after ten minutes' };
  if (how !== 'ended') return { verdict: 'starts', says: hasSign ? '' : '(runs, but without the expected output)' };

  const says = reason(output);
  if (ended.signal === 'SIGKILL' || OVERLOAD.test(says))
    return { verdict: 'not run', says: `${says} (overloaded?)`, mayRetry: true };
  if (component === 'kubelet' && PAST_KUBELET.test(says))
    return {
      verdict: 'starts',
      says: `(accepts its configuration, then fails on this machine: ${says.slice(0, 120)})`,
    };
  return { verdict: 'exits', says };
}

/** The programs' own time limits, which also expire on a busy machine. */
const OVERLOAD =
  /deadline exceeded|timed out|i\/o timeout|handshake timeout|Client\.Timeout|(?:renew|update) (?:lease|lock)/i;

/** @param isAccepted by `config validate` */
async function observe(test, isAccepted) {
  const last = recordedIn(test, minor) ?? recordedIn(test, minor - 1);
  const isPatient = !isAccepted || last === 'exits';
  let done = await start(test, isPatient);
  if (done.mayRetry) done = await start(test, isPatient);

  // The flags are only merged here. Rendered by `bootstrap`, they may be correct.
  if (!isAccepted || done.verdict !== 'exits' || test.spec) return done;
  const exact = await start({ ...test, spec: {} }, true);
  return exact.verdict === 'not run' ? done : exact;
}

/** Errors that a kubelet reports after it has accepted its configuration, because this is not a real machine. */
const PAST_KUBELET =
  /validate CRI v1 runtime API|failed to get rootfs info|start ContainerManager|read-only file system|oom_score_adj|dbus/i;

function prepare() {
  for (const path of [root, cluster]) mkdirSync(path, { recursive: true });
  writeFileSync(join(cluster, 'cluster.yaml'), clusterFile({ component: 'kubelet' }, version));
  // the cases have the old version, which cannot create a cluster
  bootstrap('config', 'migrate');
  const done = bootstrap('init');
  if (done.status !== 0) throw new Error(`bootstrap init: ${done.stderr}`);
  sh('mount', '-t', 'tmpfs', 'none', root);
  cpSync(join(cluster, 'nodes/cp1'), base, { recursive: true });
  cpSync(base, root, { recursive: true });
  for (const path of [
    'bin',
    'dev',
    'proc',
    'sys',
    'tmp',
    'run',
    'root',
    'var/lib/etcd',
    'var/log',
    'usr/lib',
    'usr/local/bin',
    'lib',
    'lib64',
  ])
    mkdirSync(join(root, path), { recursive: true });
  sh('mount', '--rbind', '/dev', join(root, 'dev'));
  // The kubelet opens the kernel log, which needs root on the machine itself.
  if (existsSync('/dev/kmsg')) sh('mount', '--bind', '/dev/null', join(root, 'dev/kmsg'));
  sh('mount', '--rbind', '/proc', join(root, 'proc'));
  sh('mount', '--rbind', '/sys', join(root, 'sys'));
  // Mounted read-only, so that no program can change settings of the machine.
  const readOnly = sh('cat', '/proc/self/mountinfo')
    .split('\n')
    .map((line) => line.split(' '))
    .filter(([, , , , path]) => path?.startsWith(join(root, 'sys')) || path === join(root, 'proc'))
    .map(([, , , , path, flags]) => [path, flags.split(',').filter((flag) => /^no(suid|dev|exec)$|time$/.test(flag))]);
  sh('mount', '--bind', join(root, 'proc/sys'), join(root, 'proc/sys'));
  readOnly.push([join(root, 'proc/sys'), readOnly.find(([path]) => path === join(root, 'proc'))?.[1] ?? []]);
  for (const [path, flags] of readOnly) {
    if (path !== join(root, 'proc')) sh('mount', '-o', ['remount', 'bind', 'ro', ...flags].join(','), path);
  }
  for (const program of COMPONENTS.filter(has)) {
    writeFileSync(join(root, 'bin', program), '');
    sh('mount', '--bind', pathOf(program), join(root, 'bin', program));
  }
  for (const library of ['lib', 'lib64', 'usr/lib']) {
    if (existsSync(`/${library}`)) sh('mount', '--rbind', `/${library}`, join(root, library));
  }
  writeFileSync(join(root, 'etc/resolv.conf'), 'nameserver 127.0.0.1\n');
  writeFileSync(join(root, 'etc/hosts'), '127.0.0.1 localhost\n');
  writeFileSync(join(root, 'etc/passwd'), 'root:x:0:0:root:/root:/bin/sh\n');
  sh('hostname', 'cp1');
  sh('ip', 'link', 'set', 'lo', 'up');
  sh('ip', 'address', 'add', `${ADDRESS}/32`, 'dev', 'lo');
  spawnSync('ip', ['address', 'add', 'fd00::11/128', 'dev', 'lo', 'nodad']);
  sh('ip', 'route', 'add', 'default', 'dev', 'lo');
}

const all = JSON.parse(readFileSync(options.cases, 'utf8'));
const only = options.only && new RegExp(options.only);
const wanted = all.filter(
  (test) =>
    !(options.resume && recordedIn(test, minor)) &&
    (!options.component || test.component === options.component) &&
    (!only || only.test(test.id)),
);
const twice = all.map(({ id }) => id).filter((id, i, ids) => ids.indexOf(id) !== i);
if (twice.length) console.error(`duplicate ids: ${twice.join(', ')}`);

const results = [];

/** Reads the file again, because a run with another version may have changed it. */
function save() {
  if (!options.record) return;
  const observed = new Map(results.filter(({ real }) => real.verdict !== 'not run').map(({ id, real }) => [id, real]));
  const lines = JSON.parse(readFileSync(options.cases, 'utf8')).map((test) =>
    JSON.stringify(observed.has(test.id) ? withResult(test, minor, observed.get(test.id)) : test),
  );
  writeFileSync(options.cases, `[\n${lines.join(',\n')}\n]\n`);
}

const helpers = [];
let status = 0;
try {
  prepare();
  for (const component of COMPONENTS) {
    const cases = wanted.filter((test) => test.component === component);
    const later = COMPONENTS.slice(COMPONENTS.indexOf(component)).filter((name) =>
      wanted.some((test) => test.component === name),
    );
    if (component !== 'etcd' && later.length && !(has('etcd') && has('kube-apiserver'))) {
      console.error(`etcd or kube-apiserver not found in ${options.bin}: only etcd is checked`);
      break;
    }
    if (component === 'kube-apiserver' && later.length) {
      rmSync(join(root, 'var/lib/etcd'), { recursive: true, force: true });
      const etcd = launch('etcd', rendered(base, 'etcd'));
      helpers.push(etcd);
      if ((await follow(etcd, /serving client traffic securely/, 20_000)) !== 'sign')
        throw new Error(`etcd: ${reason(etcd.output)}`);
    }
    if (component === 'kube-controller-manager' && later.length) {
      const api = launch('kube-apiserver', rendered(base, 'kube-apiserver'));
      helpers.push(api);
      if (
        (await follow(api, /all system priority classes are created|Caches are synced for cidrallocator/, 60_000)) ===
        'ended'
      )
        throw new Error(`kube-apiserver: ${reason(api.output)}`);
      await follow(api, NEVER, 1000);
    }
    if (component === 'kubelet') await serveCri(join(root, 'run/fakecri.sock'));
    if (!cases.length) continue;
    if (!has(component)) {
      console.error(`${component} not found in ${options.bin}: ${cases.length} cases skipped`);
      continue;
    }
    for (const test of cases) {
      const errors = await errorsOf(test, version);
      const isAccepted = errors.length === 0;
      const real = await observe(test, isAccepted);
      // if `render` fails too, there is nothing to start
      const isEither = test.either || (real.verdict === 'not run' && test.spec && !isAccepted);
      const agree = isEither || (real.verdict === 'not run' ? undefined : isAccepted === (real.verdict === 'starts'));
      results.push({ id: test.id, real, agree });
      if (results.length % 10 === 0) save();
      if (options.list === 'none' || (options.list === 'differ' && agree)) continue;
      const mark = agree === undefined ? '?' : agree ? '=' : isAccepted ? 'X' : 'x';
      console.log(
        `${mark} ${test.id}\n    bootstrap ${errors.join('; ') || 'valid'}\n    real      ${real.verdict} ${real.says}`,
      );
    }
  }
} catch (problem) {
  console.error(problem);
  status = 1;
} finally {
  for (const helper of helpers.reverse()) await stop(helper);
  save();
  spawnSync('umount', ['-l', root]);
}
const count = (test) => results.filter(test).length;
const seconds = Math.round((Date.now() - began) / 1000);
console.log(
  `\n${results.length} cases with ${version} in ${seconds} s: ${count(({ agree }) => agree)} agree; ` +
    `${count(({ agree, real }) => agree === false && real.verdict === 'exits')} are valid for bootstrap, but do not start (X), ` +
    `${count(({ agree, real }) => agree === false && real.verdict === 'starts')} are rejected by bootstrap, but start (x), ` +
    `${count(({ agree }) => agree === undefined)} could not be compared (?)`,
);
process.exit(status || (results.every(({ agree }) => agree) ? 0 : 1));
