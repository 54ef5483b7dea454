import { posix } from 'node:path';
import type { Cluster, ClusterNode } from '../../../config/cluster.ts';
import { asBoolean, asList, asText, at, entriesOf, type MapTree, type Tree } from '../../../config/tree.ts';
import { isAddress } from '../../../kubernetes/values/addresses.ts';
import { type Diagnostic, type Located, warningAt } from '../../../util/errors.ts';
import type { Problem } from '../../../util/problem.ts';
import { asUnsafe } from '../../../util/unsafe-setting.ts';
import { commandText, decodedContent, type OwnLine } from './lines.ts';
import type { Own } from './merge.ts';

/** Finds likely mistakes in the files that the user merges into user-data. Conflicts that are errors are in merge.ts. */

/** Warnings about a cloud-config of the user that may prevent the installation of the node, or the login to it. */
export function cloudConfigWarnings(config: MapTree): readonly Diagnostic[] {
  const commands = ['bootcmd', 'runcmd'].flatMap((key) => asList(at(config, [key])));
  return [
    ...missingModules(config),
    ...asList(at(config, ['write_files'])).flatMap((file) => [...fileWarnings(file)]),
    ...commands.flatMap((command) => scriptWarnings(commandText(command), () => command)),
    ...commands.flatMap(changedWords),
    ...startedScripts(config, commands).flatMap(({ text, place }) =>
      scriptWarnings(text, () => place, RULES_FOR_FILES),
    ),
    ...placeholders(config),
  ];
}

/** What the user's files would break together with the settings of the cluster. */
export function* conflictsWithCluster(
  { endpoint, registries }: Cluster,
  nodes: readonly ClusterNode[],
  own: readonly Own[],
): Generator<Diagnostic> {
  const lines = own.flatMap((file) => file.lines);
  // with `manage_etc_hosts: true` or `template`, cloud-init rewrites /etc/hosts from its template at each boot
  const managed = own
    .map(({ config }) => at(config, ['manage_etc_hosts']))
    .find((each) => asBoolean(each) || asText(each) === 'template');
  const lost = managed && findLostHosts(endpoint?.host, nodes, lines);
  if (lost) {
    const message = `rewrites /etc/hosts at each boot, so ${lost} is lost`;
    yield asUnsafe(
      'lost-hosts-file',
      'manage_etc_hosts',
      warningAt(managed, message, 'write `manage_etc_hosts: localhost`'),
    );
  }

  const mirror = lines.find(({ text }) => /^\s*\[plugins\..*\.registry\.mirrors\./.test(text));
  if (mirror && registries.hosts.size) {
    const message = 'containerd loads no CRI plugin with both registry.mirrors and the config_path of spec.registries';
    yield asUnsafe(
      'containerd-mirrors',
      'registry.mirrors',
      warningAt(mirror.at, message, 'move these mirrors to spec.registries'),
    );
  }
}

/**
 * Describes what the user adds to /etc/hosts, but not to cloud-init's template for that file: either the complete file, from
 * the cluster file, or an entry for the API endpoint. Undefined if nothing would be lost.
 */
function findLostHosts(endpoint: string | undefined, nodes: readonly ClusterNode[], lines: readonly OwnLine[]) {
  const paths = nodes.flatMap(({ files }) => files.map(({ path }) => path));
  const mentions = (file: string) => lines.some(({ text, path }) => `${path} ${text}`.includes(file));
  if (mentions(HOSTS_TEMPLATE) || paths.some((path) => path.startsWith(HOSTS_TEMPLATE))) return undefined;
  if (paths.includes('/etc/hosts')) return 'that file of the cluster file';

  const hasName = ({ text }: OwnLine) => text.split(/[ >|;]|\\[tn]/).some((word) => word === endpoint);
  // the entry can be on another line than the path, as in a here-document
  const isEntry = ({ text }: OwnLine) => text.includes('/etc/hosts') || BEGINS_WITH_ADDRESS.test(text);
  const hasEntry = endpoint && !isAddress(endpoint) && mentions('/etc/hosts') && lines.filter(isEntry).some(hasName);
  return hasEntry ? `the entry for ${endpoint}` : undefined;
}

/**
 * A line that looks like an entry of /etc/hosts: it starts with an address or a variable, optionally after `echo` or `printf`.
 */
const BEGINS_WITH_ADDRESS = /^(?:(?:echo|printf) (?:-e )?)?(?:\d+\.\d|[\da-f]*:|\$)/;

const HOSTS_TEMPLATE = '/etc/cloud/templates/hosts';

/** Words that can precede the script in a command: `sudo /bin/bash -e SCRIPT`. */
const BEFORE_SCRIPT = /^(?:|sudo|-\w+|(?:\S*\/)?(?:ba)?sh)$/;

/** cloud-init runs the files in these directories before the installation. */
const RUN_BY_CLOUD_INIT = /^\/var\/lib\/cloud\/scripts\/per-/;

/** The contents of the files that these commands or cloud-init run. */
function startedScripts(config: MapTree, commands: readonly Tree[]) {
  const lines = commands.flatMap((command) => commandText(command).split(/[\n;&|]/));
  const programs = new Set(lines.map((line) => line.split(' ').find((word) => !BEFORE_SCRIPT.test(word))));
  return asList(at(config, ['write_files'])).flatMap((file) => {
    const path = asText(at(file, ['path'])) ?? '';
    const place = at(file, ['content']);
    const isStarted = programs.has(path) || programs.has(`./${posix.basename(path)}`) || RUN_BY_CLOUD_INIT.test(path);
    return place && isStarted ? { text: decodedContent(file) ?? asText(place) ?? '', place } : [];
  });
}

/** Decimal numbers without extra zeros, and dates. */
const KEEPS_SPELLING = /^(?:0|-?[1-9]\d*)(?:\.\d*[1-9])?$|^\d+-\d+-\d+$/;

/** cloud-init converts the values of YAML back to words, so `[chmod, 0644, FILE]` runs `chmod 420 FILE`. */
function changedWords(command: Tree): readonly Diagnostic[] {
  return asList(command)
    .filter((word) => word.kind === 'scalar' && typeof word.value !== 'string' && !KEEPS_SPELLING.test(word.source))
    .map((word) => warningAt(word, 'is not a text for cloud-init, which changes its spelling', 'write it in quotes'));
}

/**
 * The cloud-init modules that run the installation of the node and its retries. A list in the user-data replaces the list of the image.
 */
const MODULES = {
  cloud_init_modules: ['bootcmd', 'write_files'],
  cloud_final_modules: ['scripts_per_boot', 'scripts_user'],
};

function* missingModules(config: MapTree): Generator<Diagnostic> {
  for (const [stage, needed] of Object.entries(MODULES)) {
    const list = at(config, [stage]);
    if (!list) continue;

    const names = asList(list).map(moduleName);
    const missing = needed.filter((name) => !names.includes(name)).join(' and ');
    if (missing)
      yield asUnsafe(
        'cloud-init-modules',
        stage,
        warningAt(
          list,
          `lacks ${missing}, which the installation of the node needs`,
          `add ${missing}, or remove the list`,
        ),
      );
  }
}

/** An entry is a name, a list that begins with it, or a map (cloudinit/config/modules.py). */
function moduleName(entry: Tree): string {
  const name = asText(entry) ?? asText(asList(entry)[0]) ?? asText(at(entry, ['name'])) ?? '';
  return name.replaceAll('-', '_').replace(/^cc_/, '');
}

/** The later stages of cloud-init read these files. */
const CLOUD_INIT_FILES = ['/etc/cloud/cloud-init.disabled', '/etc/cloud/cloud.cfg'];

function* fileWarnings(file: Tree): Generator<Diagnostic> {
  const content = at(file, ['content']);
  const text = asText(content) ?? '';
  if (content && /^#!.*\r/.test(text))
    yield asUnsafe(
      'script-line-ends',
      asText(at(file, ['path'])) ?? '',
      warningAt(content, 'has Windows line endings (CRLF), which break a script', 'convert them to LF'),
    );
  if (content && INSTANCE_DATA.pattern.test(text) && !INSTANCE_DATA.except.test(text))
    yield warningAt(content, INSTANCE_DATA.message, INSTANCE_DATA.hint);

  // the remaining problems occur only if the file is written early. With `defer`, it is written in cloud-init's last stage
  if (asBoolean(at(file, ['defer']))) return;
  const owner = at(file, ['owner']);
  const names = asText(owner)?.split(':') ?? [];
  if (owner && names.some((name) => name !== 'root' && name !== '')) {
    const message =
      'cloud-init creates users after it writes files, and skips your remaining files if the image lacks this owner';
    yield warningAt(owner, message, 'add `defer: true`');
  }

  const path = posix.resolve('/', asText(at(file, ['path'])) ?? '');
  const setsModules = path.startsWith('/etc/cloud/') && text.includes('cloud_final_modules');
  if (setsModules || CLOUD_INIT_FILES.includes(path))
    yield warningAt(file, `${path} can stop cloud-init before it installs the node`, 'add `defer: true`');
}

const USES_API =
  /\bkubectl (?:[^;&|]{0,200} )?(?:get|apply|create|wait|label|taint|annotate|patch|rollout|cluster-info)(?![\w.=-])|\bhelm (?:install|upgrade)\b/;
/** In a loop, the request is often on a separate line. */
const CONNECTS_TO_API =
  /(?:\b(?:curl|wget|nc|wait-for-it\S{0,3}) |\/dev\/tcp\/)[^;&|]{0,200}(?:\b6443\b|\/(?:readyz|livez)\b|:8443\/(?:healthz|version))/;
const WAITS_FOR_NODE =
  /(?:\b(?:until|while) |\b(?:curl|wget|nc) (?=.{0,200}(?:--retry|&& break))).{0,200}(?:\b(?:6443|1025\d|1024[89]|kube-apiserver)\b|(?<!\/bin\/\S{0,30})\bkubectl |is-active .{0,20}kubelet|\/etc\/kubernetes\/|\/run\/flannel\/)/;
/**
 * Lines that do not block the first boot: commands in the background, and commands that are only printed or written to a unit.
 */
const IN_BACKGROUND = /\bsystemd-run\b|[^&]&\s{0,9}$|^\s{0,99}(?:echo [^|;&]*$|Exec\w+=)/;

interface ScriptRule extends Problem {
  readonly pattern: RegExp;
  /** Lines that are harmless anyway. */
  readonly except?: RegExp;
  readonly hint: string;
}

/** Jinja with cloud-init's instance data. Other double braces may belong to a program, as in `docker ps --format '{{.ID}}'`. */
const INSTANCE_DATA = {
  pattern: /\{\{[- ]{0,9}(?:v1\.|ds\.|local_hostname\b|instance_id\b)/,
  except: /\bcloud-init (?:query|devel render)\b|^## *template: *jinja/,
  message: 'contains a Jinja variable, which is not replaced in a merged file',
  hint: 'read the value in a command, such as `$(cloud-init query v1.local_hostname)`',
};

/** Commands of the user that break the installation, which runs after them. `.{0,200}` keeps matching fast on very long lines. */
const SCRIPT_RULES: readonly ScriptRule[] = [
  INSTANCE_DATA,
  {
    pattern:
      /(?:^|[;&|]|\b(?:then|sudo|systemctl|sh -c) )\s*['"]?(?:\/[\w/]*\/)?(?:reboot|poweroff|halt|shutdown)(?![\w.=-])/,
    message: 'stops the machine before the node is installed',
    hint: 'use `power_state` in a cloud-config, which runs afterwards',
  },
  {
    pattern: /\bcloud-init status\b.{0,200} (?:--wait|-w)\b|\b(?:while|until) .{0,200}\/boot-finished\b/,
    message: 'waits for cloud-init, which waits for this command, so the node is never installed',
    hint: 'remove it',
  },
  {
    pattern:
      /\bcloud-init clean\b|\/cloud-init\.disabled\b|\b(?:stop|mask|purge|remove) .{0,200}\bcloud-(?:init|final)\b|\brm .{0,200}\/var\/lib\/cloud\b/,
    message: 'can stop cloud-init before it installs the node',
    hint: 'run it after the first boot',
  },
  {
    pattern:
      /\bkubeadm (?:-[^;&|]{0,200} )?(?:init|join)(?![\w.-])|\bget\.(?:k3s|rke2)\.io\b|\bk0s install\b|\bsnap install microk8s\b/,
    message: 'sets up Kubernetes in another way, which prevents or breaks the installation of the node',
    hint: 'remove it: the user-data sets up the node',
  },
  {
    pattern: new RegExp([USES_API, CONNECTS_TO_API, WAITS_FOR_NODE].map(({ source }) => source).join('|')),
    except: IN_BACKGROUND,
    message: 'needs Kubernetes, but the node is installed only after this command: it fails, or waits forever',
    hint: 'start it with `systemd-run --no-block`, or put the objects into addons/',
  },
];

/** `fileWarnings` already reports instance data, for all files. */
const RULES_FOR_FILES = SCRIPT_RULES.filter((rule) => rule !== INSTANCE_DATA);

/**
 * Warnings about commands of the user.
 * @param placeOf called with the number of a line, from 1
 */
export function scriptWarnings(
  script: string,
  placeOf: (line: number) => Located,
  rules = SCRIPT_RULES,
): readonly Diagnostic[] {
  const lines = script.split('\n').map((line) => line.replace(/^\s*#.*/s, ''));
  return rules.flatMap(({ pattern, except, message, hint }) => {
    const index = lines.findIndex((line) => pattern.test(line) && !except?.test(line));
    return index < 0 ? [] : warningAt(placeOf(index + 1), message, hint);
  });
}

/** Settings in which no shell or module of cloud-init replaces variables. */
const LITERAL_SETTINGS =
  /^(?:ssh[_-].*|users?|groups|password|chpasswd|packages|hostname|fqdn|timezone|mounts|ca[_-]certs)$/;

export const TEMPLATE_VARIABLE = /\$\{.{1,200}\}|\{\{.{1,200}\}\}/;

/** Variables of Terraform or Jinja, which remain if the user passes a template instead of its result. */
function* placeholders(config: MapTree): Generator<Diagnostic> {
  const literalSettings = entriesOf(config).filter(([key]) => LITERAL_SETTINGS.test(key));
  const values = literalSettings.flatMap(([, value]) => scalarsOf(value));
  for (const value of values) {
    // the message omits the value, which may be a password
    if (TEMPLATE_VARIABLE.test(asText(value) ?? ''))
      yield warningAt(
        value,
        'contains a template variable, which is not replaced',
        'fill in the template before you merge it',
      );
  }
}

function scalarsOf(tree: Tree): readonly Tree[] {
  if (tree.kind === 'scalar') return [tree];
  return [...asList(tree), ...entriesOf(tree).map(([, value]) => value)].flatMap(scalarsOf);
}
