import { containerOf, readManifest } from '../../kubernetes/api/manifest.ts';
import { CIS_CHECKS, type CisCheck } from '../../kubernetes/cis-checks.ts';
import { type Flag, flagsIn, lastFlag, valuesByName, wordsOf } from '../../kubernetes/flags/command-line.ts';
import { parseDuration } from '../../kubernetes/values/duration.ts';
import { parseGoBool } from '../../kubernetes/values/go-values.ts';
import type { NodeFiles } from '../../node-files/node-files.ts';
import { certificatesIn, shareAuthority } from '../../pki/x509/certificate.ts';
import { readAdvice } from '../../util/advice.ts';
import { below, isMap, type Json, listAt, textAt } from '../../util/json.ts';
import { listed } from '../../util/text.ts';
import { manifestPath } from '../draft-node.ts';
import { COMPONENT_MANIFESTS, KUBELET_CONFIG, KUBELET_UNIT, POD_COMPONENTS, type PodComponent } from '../layout.ts';
import { kubeletServes } from '../machine/listeners.ts';
import { readSystemdWord } from '../machine/systemd-word.ts';
import { mountsOf, onHost } from './mounts.ts';
import { settingPath } from './place.ts';

/** Evaluates the checks of the CIS Kubernetes Benchmark (`kubernetes/cis-checks.ts`) on the files of one node. */

/**
 * `fail`: an automated check of the benchmark fails. `warn`: a manual check whose recommendation is not followed, or a result
 * that is unknown. `review`: must be checked manually. `none`: not applicable.
 */
export type Verdict = 'pass' | 'fail' | 'warn' | 'review' | 'none';

export interface Audited {
  readonly check: CisCheck;
  readonly verdict: Verdict;
  /** Such as `--profiling is not given`, `mode 0644: /etc/…`. */
  readonly found: string;
}

type Flags = ReadonlyMap<string, readonly string[]>;

interface AuditedPod {
  readonly flags: Flags;
  /** Returns the content of the file that a flag refers to; '' if unknown. */
  readonly text: (flag: string) => string;
}

/** The data that the checks use. */
interface Subject {
  readonly fileSet: NodeFiles;
  readonly pods: ReadonlyMap<PodComponent, AuditedPod>;
  readonly kubelet: ReturnType<typeof kubeletIn>;
  readonly proxy: ProxyConfig;
}

/** A KubeProxyConfiguration; undefined without our kube-proxy, null if its configuration cannot be read. */
export type ProxyConfig = Json | undefined;

/**
 * Runs all checks of the benchmark that apply to a node, with its desired files or with those read from the node.
 * @param desired the desired files, which also determine the role of the node
 */
export function auditNodeFiles(
  fileSet: NodeFiles,
  proxy: ProxyConfig,
  desired: NodeFiles = fileSet,
): readonly Audited[] {
  const subject: Subject = { fileSet, pods: podsIn(fileSet), kubelet: kubeletIn(fileSet), proxy };
  const isControlPlane = desired.files.some(({ path }) => COMPONENT_MANIFESTS.includes(path));
  const checks = CIS_CHECKS.filter(({ on }) => isControlPlane || ['node', 'kubelet', 'kube-proxy'].includes(on));
  return checks.map((check) => ({ check, ...verdictOn(check, subject) }));
}

function podsIn(fileSet: NodeFiles): Subject['pods'] {
  const contents = new Map(fileSet.files.map((file) => [file.path, file.content]));
  const pods = new Map<PodComponent, AuditedPod>();
  for (const component of POD_COMPONENTS) {
    const data = readManifest(contents.get(manifestPath(component)) ?? '');
    if (!data) continue;

    const mounts = mountsOf({ component, data });
    const container = containerOf(data, component);
    const given = flagsIn(wordsOf(container));
    const flags = valuesByName(component === 'etcd' ? [...etcdFlagsFromEnv(container), ...given] : given);
    const text = (flag: string) => contents.get(onHost(mounts, flags.get(flag)?.at(-1) ?? ''))?.toString() ?? '';
    pods.set(component, { flags, text });
  }
  return pods;
}

/** Whether a file belongs to the kubelet's systemd unit or its drop-ins. */
export function isKubeletUnit(path: string): boolean {
  return path === KUBELET_UNIT || (path.startsWith(`${KUBELET_UNIT}.d/`) && path.endsWith('.conf'));
}

/** The command of a unit, including its continued lines. */
const EXEC_START = /^[ \t]*ExecStart[ \t]*=((?:.*\\\n)*.*)$/gm;

const COMMAND_WORD = /"(?:[^"\\]|\\.)*"|\S+/g;

function kubeletIn({ files }: NodeFiles) {
  if (!files.some(({ path }) => path === KUBELET_CONFIG)) return undefined;

  // systemd reads drop-ins in the order of their names, like `files`, and uses the last command (systemd.unit(5))
  const units = files.filter(({ path }) => isKubeletUnit(path)).map(({ content }) => `${content}\n`);
  const commands = units.join('').matchAll(EXEC_START);
  const command = [...commands].at(-1)?.[1]?.replaceAll('\\\n', ' ') ?? '';
  const [program = 'its unit', ...words] = command.match(COMMAND_WORD) ?? [];
  const flags = flagsIn(words.map(readSystemdWord));

  const file = files.find(({ path }) => path === lastFlag(flags, 'config')?.value);
  const config = file && readManifest(file.content);
  return {
    flags: valuesByName(flags),
    config,
    serves: kubeletServes(config ?? {}, flags),
    /** A part of the command that may hide more flags: a wrapper script, a single-quoted word, or a variable (`$$` is a literal `$`). */
    unread: program.endsWith('/kubelet') ? words.find((word) => /^'|\$/.test(word.replaceAll('$$', ''))) : program,
  };
}

/** Environment variables that etcd uses for flags that are not set: ETCD_AUTO_TLS (flags.SetFlagsFromEnv). */
function etcdFlagsFromEnv(container: Json | undefined): readonly Flag[] {
  return listAt(container, 'env').flatMap((variable) => {
    const [, name] = /^ETCD_(.+)$/.exec(textAt(variable, 'name')) ?? [];
    return name ? [{ name: name.toLowerCase().replaceAll('_', '-'), value: textAt(variable, 'value') }] : [];
  });
}

type AuditResult = Omit<Audited, 'check'>;

function verdictOn(check: CisCheck, subject: Subject): AuditResult {
  const { on, op, path, manual } = check;
  if (op === 'review') return { verdict: 'review', found: 'must be checked manually' };
  if (path !== undefined) return verdictOnFiles(check, path, subject);

  const observation = observeSetting(check, subject);
  if (!observation) return { verdict: 'none', found: `${on} does not run here` };
  const { found, isRight } = observation;
  if (isRight) return { verdict: 'pass', found };
  return { verdict: manual || isRight === undefined ? 'warn' : 'fail', found };
}

interface Observation {
  readonly found: string;
  /** Whether the setting passes the check. Undefined if that depends on a file that is not read here. */
  readonly isRight: boolean | undefined;
}

/** The result of a check of one setting, from the flags or the configuration of a process; undefined if that does not run here. */
function observeSetting(check: CisCheck, { fileSet, pods, kubelet, proxy }: Subject): Observation | undefined {
  const { on, flag = '', field = '', value } = check;
  if (on === 'kube-proxy') {
    if (proxy === null) return { found: 'its configuration cannot be read', isRight: undefined };
    return proxy === undefined ? undefined : auditField(check, proxy, field);
  }

  if (on === 'kubelet') {
    // `$node` stands for the node name, in checks of the kubelet's certificates
    const checkOfNode = value === '$node' ? { ...check, value: fileSet.node } : check;
    return kubelet && auditKubelet(checkOfNode, kubelet, flag.split(','));
  }

  const pod = pods.get(on as PodComponent);
  if (!pod) return undefined;
  if (check.op === 'differs-from') return auditSeparateAuthority(check, pod, pods.get('kube-apiserver'));
  return auditPod(check, pod);
}

const pathInFlag = (pod: AuditedPod, flag: string): string => pod.flags.get(flag)?.at(-1) ?? '';

/** The CA in the pod's flag must differ from the one in the API server's flag, whose name is `value`. */
function auditSeparateAuthority(
  { flag = '', value = '' }: CisCheck,
  pod: AuditedPod,
  apiServer: AuditedPod | undefined,
): Observation {
  const path = pathInFlag(pod, flag);
  const own = certificatesIn(pod.text(flag));
  const ofApiServer = certificatesIn(apiServer?.text(value) ?? '');
  if (!own.length || !ofApiServer.length)
    return { found: `${flagText(flag, path)} cannot be read`, isRight: undefined };

  const isShared = shareAuthority(own, ofApiServer);
  return { found: `${path} contains ${isShared ? 'the cluster CA' : 'a separate CA'}`, isRight: !isShared };
}

function auditPod(check: CisCheck, pod: AuditedPod): Observation {
  const { op, flag = '', value = '' } = check;
  if (op === 'first-provider') return auditFirstProvider(value, readManifest(pod.text(flag)), pathInFlag(pod, flag));

  const fromFile = auditOverridingFile(check, pod);
  if (fromFile) return fromFile;

  // the `anonymous` section of an authentication file takes the place of --anonymous-auth
  const authentication = flag === 'anonymous-auth' ? readManifest(pod.text('authentication-config')) : undefined;
  return auditAnonymousAccess(below(authentication, 'anonymous')) ?? auditFlags(check, pod.flags, flag.split(','));
}

/** Checks the configuration file that makes the process ignore the flag; undefined if the pod has none. */
function auditOverridingFile(check: CisCheck, pod: AuditedPod): Observation | undefined {
  const { on, flag = '' } = check;
  // etcd ignores all flags if it has --config-file
  const [fileFlag, field] = OVERRIDING_FILES[`${on} ${flag}`] ?? (on === 'etcd' ? ['config-file'] : []);
  const path = fileFlag && pathInFlag(pod, fileFlag);
  if (!path) return undefined;

  const document = field && readManifest(pod.text(fileFlag));
  if (!document) return { found: `--${fileFlag}=${path} takes precedence, and is not read here`, isRight: undefined };

  // `authorizers` is a list of objects, whose types correspond to the items of --authorization-mode
  const types = listAt(document, field).map((each) => textAt(each, 'type'));
  return auditField(check, types.length ? { [field]: types } : document, field);
}

/** The settings of a kubelet. If an unread part may override them, the check does not pass. */
function auditKubelet(
  check: CisCheck,
  kubelet: NonNullable<Subject['kubelet']>,
  names: readonly string[],
): Observation {
  const { flag, field, value = '' } = check;
  const { flags, config, serves } = kubelet;
  // a flag with other feature gates does not override the ones in the configuration
  const gate = flag === 'feature-gates' ? (value.split('=')[0] ?? '') : '';
  // a flag overrides the field of the configuration, so the flag is checked if it is given, or if the check has no field
  const isFlag = field === undefined || names.some((name) => flags.get(name)?.some((each) => each.includes(gate)));
  // the files in --config-dir can override the configuration, but not a flag
  const configDir = isFlag ? '' : flags.get('config-dir')?.at(-1);
  const unread = kubelet.unread ?? (configDir && `--config-dir=${configDir}`);

  const observe = (): Observation => {
    if (check.serves && !serves) return { found: 'its server is disabled', isRight: true };
    if (isFlag) return auditFlags(check, flags, names);
    // if the configuration contains the token for the static pod server, it is secret, and was not read from the node
    if (!config) return { found: 'its configuration cannot be read', isRight: undefined };
    return auditField(check, config, field);
  };

  const { found, isRight } = observe();
  if (!unread || !isRight) return { found, isRight };
  return { found: `${found}; ${unread} may override it, and is not read here`, isRight: undefined };
}

/** Files that override flags: the flag with the path of the file, and the field in it. */
const OVERRIDING_FILES: Readonly<Record<string, readonly [flag: string, field: string]>> = {
  'kube-apiserver authorization-mode': ['authorization-config', 'authorizers'],
  'kube-scheduler profiling': ['config', 'enableProfiling'],
};

function auditFlags(check: CisCheck, flags: Flags, names: readonly string[]): Observation {
  const found = names.map((name) => flagText(name, flags.get(name)?.join(',')));
  return { found: found.join(', '), isRight: names.every((name) => holds(check, flags.get(name)?.map(String))) };
}

const flagText = (name: string, value: string | undefined) => (value ? `--${name}=${value}` : `--${name} is not given`);

/** The fields of a configuration, separated by commas. */
function auditField(check: CisCheck, config: Json | undefined, fields: string): Observation {
  const found = fields.split(',').map((field) => {
    const values = asFlagItems(below(config, ...field.split('.')));
    return { text: values ? `${field}: ${values.join(',')}` : `${field} is not set`, values: values?.map(String) };
  });

  // the kubelet requests its own serving certificate
  if (fields.startsWith('tlsCertFile') && below(config, 'serverTLSBootstrap') === true)
    return { found: 'serverTLSBootstrap: true', isRight: true };

  return {
    found: found.map(({ text }) => text).join(', '),
    isRight: found.every(({ values }) => holds(check, values)),
  };
}

/** The value of a field as the items of the equivalent flag; undefined if it is not set. */
function asFlagItems(value: Json | undefined): readonly Json[] | undefined {
  if (value === undefined || value === '') return undefined;
  if (isMap(value)) return Object.entries(value).map(([name, item]) => `${name}=${item}`);
  return Array.isArray(value) ? value : [value];
}

/** Paths that may be public: the probes, and what `kubeadm join` and load balancers need (templates/policy/authentication.yaml.hbs). */
const OPEN_PATHS = ['/livez', '/readyz', '/healthz', '/api/v1/namespaces/kube-public/configmaps/cluster-info'];

/** An AuthenticationConfiguration can restrict anonymous requests to certain paths, unlike the flag. */
function auditAnonymousAccess(anonymous: Json | undefined): Observation | undefined {
  if (anonymous === undefined) return undefined;

  const paths = listAt(anonymous, 'conditions').map((condition) => String(below(condition, 'path')));
  if (below(anonymous, 'enabled') !== true) return { found: 'anonymous requests are rejected', isRight: true };
  return {
    found: `anonymous requests are allowed for ${paths.length ? listed(paths, 9) : 'every path'}`,
    isRight: paths.length > 0 && paths.every((path) => OPEN_PATHS.includes(path)),
  };
}

const COVERS_SECRETS = ['secrets', '*.', '*.*'];

function auditFirstProvider(expected: string, document: Json | undefined, file: string): Observation {
  const entries = listAt(document, 'resources');
  // the first entry that covers a resource applies
  const entry = entries.find((each) => listAt(each, 'resources').some((name) => COVERS_SECRETS.includes(String(name))));
  const provider = below(entry, 'providers', 0);
  const first = isMap(provider) ? (Object.keys(provider)[0] ?? '') : '';

  if (entries.length && !first) return { found: `${file} does not cover Secrets`, isRight: false };
  if (first) return { found: `${file} encrypts Secrets with ${first}`, isRight: expected.split(',').includes(first) };
  return { found: file ? `${file} was not read, because it contains keys` : 'nothing is encrypted', isRight: false };
}

interface Operation {
  /**
   * Whether the settings satisfy the check.
   * @param last the last value of the setting
   * @param value the value that the check specifies
   * @param items all items of the setting, if it is a list
   */
  readonly holds: (last: string | undefined, value: string, items: readonly string[]) => boolean;
  readonly remedy: (setting: string, value: string) => string;
}

const isSame = (last: string | undefined, value: string) =>
  last !== undefined && [last, String(parseGoBool(last)), String(parseDuration(last))].includes(value);
const has = (value: string, items: readonly string[]) =>
  items.some((item) => item === value || item.startsWith(`${value}:`));

/** With the prefix `unset-or-`, a check also passes without the setting. */
const OPERATIONS: Readonly<Record<string, Operation>> = {
  set: {
    holds: (last, value) => Boolean(last) && (value === '' || isSame(last, value)),
    remedy: (setting, value) => `set ${setting}${value && ` to ${value}`}`,
  },
  unset: { holds: (last) => last === undefined, remedy: (setting) => `leave ${setting} out` },
  eq: { holds: isSame, remedy: (setting, value) => `set ${setting} to ${value}` },
  noteq: {
    holds: (last, value) => last !== undefined && !isSame(last, value),
    remedy: (setting, value) => `remove ${value} from ${setting}`,
  },
  gte: {
    holds: (last, value) => Number(last) >= Number(value),
    remedy: (setting, value) => `set ${setting} to ${value} or more`,
  },
  has: { holds: (_, value, items) => has(value, items), remedy: (setting, value) => `add ${value} to ${setting}` },
  nothave: {
    holds: (_, value, items) => !has(value, items),
    remedy: (setting, value) => `remove ${value} from ${setting}`,
  },
  subset: {
    holds: (_, value, items) => items.length > 0 && items.every((item) => value.split(',').includes(item)),
    remedy: (setting, value) => {
      const strong = value.split(',').filter((suite) => /^TLS_ECDHE_\w+_AES_128_/.test(suite));
      return `name only strong ones in ${setting}, such as ${strong.join(' and ')}`;
    },
  },
};

function holds({ op, value = '' }: CisCheck, given: readonly string[] | undefined): boolean {
  const last = given?.at(-1);
  const items = (given ?? []).flatMap((each) => each.split(',')).map((item) => item.trim());

  const operation = OPERATIONS[op.replace('unset-or-', '')];
  if (!operation) throw new Error(`a check of an unknown kind: ${op}`);
  return (op.startsWith('unset-or-') && last === undefined) || operation.holds(last, value, items);
}

function verdictOnFiles(check: CisCheck, path: string, { fileSet, pods, kubelet }: Subject): AuditResult {
  const placeholders: Readonly<Record<string, string | undefined>> = {
    '$data-dir': pods.get('etcd')?.flags.get('data-dir')?.at(-1) ?? '',
    '$client-ca-file':
      kubelet?.flags.get('client-ca-file')?.at(-1) ?? textAt(kubelet?.config, 'authentication', 'x509', 'clientCAFile'),
  };
  const patterns = path.split(',').map((each) => patternOf(placeholders[each] ?? each));

  // a mode check with a wildcard applies only to files, because directories need execute permissions
  const directories = check.op === 'mode<=' && path.includes('*') ? [] : fileSet.directories;
  const places = [...fileSet.files, ...directories].filter((each) => patterns.some((one) => one.test(each.path)));
  if (!places.length && path.includes('*')) return { verdict: 'review', found: 'none of the checked files match' };
  if (!places.length) return { verdict: 'none', found: 'no such file exists' };

  const { op, value = '', manual } = check;
  const isMode = op === 'mode<=';
  const wrong = places.filter(({ mode, owner }) =>
    isMode ? (mode & ~Number.parseInt(value, 8)) !== 0 : owner !== value,
  );
  const [first = { path: '', mode: 0, owner: '' }] = wrong.length ? wrong : places;
  const what = isMode ? `mode ${first.mode.toString(8).padStart(4, '0')}` : `owner ${first.owner}`;
  const found = `${what}: ${first.path}`;
  if (wrong.length) {
    const others = wrong.length > 1 ? ` and ${wrong.length - 1} more` : '';
    return { verdict: manual ? 'warn' : 'fail', found: `${found}${others}` };
  }

  // a `**` pattern without a match does not pass: its files are unknown in a dry run, and on a node that has not had any pods yet
  const unseen = path.split(',').find((each) => {
    const pattern = patternOf(each);
    return each.includes('**') && !places.some((place) => pattern.test(place.path));
  });
  if (unseen !== undefined) return { verdict: 'review', found: `${found}; ${unseen} was not checked` };
  return { verdict: 'pass', found };
}

/** `*` matches any name that is not hidden, `**` any path. */
function patternOf(path: string): RegExp {
  const parts = path.split(/(\*\*\/|\*\*|\*)/).map((part) => {
    if (part === '**/') return '(?:.*/)?';
    if (part === '**') return '.*';
    return part === '*' ? '(?!\\.)[^/]*' : RegExp.escape(part);
  });
  return new RegExp(`^${parts.join('')}$`);
}

/**
 * How to pass a check: a change of the cluster file, or on the node.
 * @param current the values of its flag. A new value replaces them, so the remedy for a list contains all items
 */
export function remedyFor(
  { on, op, flag = '', field, path, value = '', pass, note }: CisCheck,
  current: readonly string[] = [],
): string {
  if (pass !== undefined) return readAdvice(pass);

  const setting = (field ?? flag)
    .split(',')
    .map((name) => settingOf(on, field !== undefined, name))
    .join(' and ');
  const remedy = () => {
    if (op === 'mode<=') return `set its mode to 0${value} or stricter`;
    if (path !== undefined) return `change its owner to ${value}`;
    if (op === 'first-provider') return `put one of ${value.replaceAll(',', ', ')} first in the file in ${setting}`;
    const items = field === undefined ? current.flatMap((each) => each.split(',')).filter(Boolean) : [];
    const others = items.filter((item) => !has(value, [item.trim()]));
    if (others.length && op === 'has') return `set ${setting} to ${[...others, value].join()}`;
    if (others.length && op.endsWith('nothave')) return `set ${setting} to ${others.join()}`;
    return OPERATIONS[op.replace('unset-or-', '')]?.remedy(setting, value);
  };
  return [remedy(), note].filter(Boolean).join('; ');
}

function settingOf(on: CisCheck['on'], isField: boolean, name: string): string {
  if (on === 'kube-proxy') return `spec.proxy.config.${name}`;
  if (on === 'kubelet') return `spec.kubelet.${isField ? 'config' : 'extraArgs'}.${name}`;
  return settingPath(on as PodComponent, `extraArgs.${name}`);
}
