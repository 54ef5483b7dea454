import type { Taint } from '../../../../config/cluster.ts';
import { parseJumpHost } from '../../../../config/schema/formats.ts';
import { isAddress } from '../../../../kubernetes/values/addresses.ts';
import { below, isList, isMap, type Json, listAt } from '../../../../util/json.ts';
import { groupByKey } from '../../../../util/text.ts';
import { type Inventory, InventoryError, jumpHostOf, type Machine, portOf } from './inventory.ts';

/** Takes the machines of a new cluster from an Ansible inventory. read.ts detects the format. */

/** Kubespray connects to all other hosts through the host with this name. */
const BASTION = 'bastion';

/** Ends the evaluation of variables that refer to each other. */
const MAX_REFERENCE_DEPTH = 5;

// Reasons why a variable was not used, as shown to the user.
const UNKNOWN = 'variables without a field in the cluster file';
const TEMPLATE = 'only Ansible can evaluate {{ templates }} and decrypt values; set them in the cluster file';
const SSH_ARGUMENTS = 'ssh options other than one jump host; put them into your ssh_config';

/** Reads the output of `ansible-inventory --list`. */
export function readAnsible(inventory: Json | undefined): Inventory {
  const { controlPlane, workers, runPods } = findRoles(inventory);

  const used = new Set([...controlPlane, ...workers]);
  const all = new Set(groupsOf(inventory).flatMap((group) => hostsIn(inventory, group)));
  const hosts = new Map([...used].map((name) => [name, new Host(inventory, name)]));

  const bastion = all.has(BASTION) && !used.has(BASTION) ? new Host(inventory, BASTION).login() : undefined;
  const jumpHost = bastion && jumpHostOf(bastion.host, bastion.user, bastion.port);
  const machines = [...hosts].map(
    ([name, each]): Machine => ({
      ...each.machine(jumpHost),
      ...(controlPlane.has(name) ? { isSchedulable: runPods.has(name) } : { role: 'worker' }),
    }),
  );

  const unusedByReason = groupByKey([...hosts.values()].flatMap((each) => each.unused()));
  const hostsWithoutRole = [...all].filter((name) => !used.has(name) && name !== BASTION);
  return {
    machines,
    unused: [
      { names: hostsWithoutRole, why: 'hosts in neither the group control_plane nor workers', mayBeMachines: true },
      ...[...unusedByReason].map(([why, names]) => ({ names: [...new Set(names)], why })),
    ],
  };
}

/** The names of the groups for each role. Names that begin with `kube` are Kubespray's. */
const CONTROL_PLANE = /^(?:kube[_-]control[_-]plane|kube-master|control[_-]plane|masters)$/;
const WORKERS = /^(?:kube[_-]node|workers)$/;

function findRoles(inventory: Json | undefined) {
  const groupsNamed = (names: RegExp) => groupsOf(inventory).filter((group) => names.test(group));
  const inGroups = (names: RegExp) => new Set(groupsNamed(names).flatMap((group) => hostsIn(inventory, group)));

  // A control-plane node runs ordinary pods if it is also in a worker group. Without such a group, the group `nodes` has the
  // workers. It does not count for `runPods`, because it may simply list all machines.
  const runPods = inGroups(WORKERS);
  return { controlPlane: inGroups(CONTROL_PLANE), workers: runPods.size ? runPods : inGroups(/^nodes$/), runPods };
}

const groupsOf = (inventory: Json | undefined): readonly string[] => Object.keys(inventory ?? {});

/**
 * The hosts of a group and of its children.
 * @param outer the groups that contain it, so that a cycle ends
 */
function hostsIn(inventory: Json | undefined, group: string, outer: readonly string[] = []): readonly string[] {
  const namesAt = (key: string) => listAt(inventory, group, key).map((name) => String(plain(name)));
  const children = namesAt('children').filter((child) => !outer.includes(child));
  return [...namesAt('hosts'), ...children.flatMap((child) => hostsIn(inventory, child, [...outer, group]))];
}

/** Unwraps `{ __ansible_unsafe: value }`, with which inventory plugins keep Ansible from evaluating a value. */
const plain = (value: Json | undefined): Json | undefined => below(value, '__ansible_unsafe') ?? value;

/** The variables of a host. Records which of them were used. */
class Host {
  readonly #name: string;
  readonly #variables: Json | undefined;
  /** Has an entry for each variable that was read: undefined if its value was used, otherwise the reason why not. */
  readonly #read = new Map<string, string | undefined>();

  constructor(inventory: Json | undefined, name: string) {
    this.#name = name;
    this.#variables = below(inventory, '_meta', 'hostvars', name);
  }

  unused(): readonly (readonly [why: string, name: string])[] {
    return Object.keys(this.#variables ?? {}).flatMap((key) => {
      const why = this.#read.has(key) ? this.#read.get(key) : UNKNOWN;
      return why === undefined ? [] : [[why, key] as const];
    });
  }

  login() {
    // the names with `ssh` take precedence in Ansible
    const setting = (key: string) => this.#text(`ansible_ssh_${key}`, `ansible_${key}`);
    return { host: setting('host') ?? this.#name, user: setting('user'), port: setting('port') };
  }

  machine(bastion: string | undefined): Machine {
    const { host, user, port } = this.login();

    // `ip` and `ip6` are Kubespray's, for machines with several addresses
    const ip = this.#text('ip') ?? host;
    const ip6 = this.#text('ip6');
    const unevaluatedKey = ['ip', 'ip6', 'ansible_ssh_host', 'ansible_host'].find(
      (key) => this.#read.get(key) === TEMPLATE,
    );
    if (unevaluatedKey || !isAddress(ip)) {
      const what = unevaluatedKey
        ? `only Ansible can evaluate its ${unevaluatedKey}`
        : `${JSON.stringify(ip)} is not an IP address`;
      throw new InventoryError(
        `${this.#name}: ${what}`,
        `set ${unevaluatedKey ?? 'ip'} of this host to its IP address`,
      );
    }

    // a different `access_ip` is reported as unused
    if (this.#text('access_ip') !== ip) this.#read.delete('access_ip');
    const identityFile = this.#text('ansible_ssh_private_key_file', 'ansible_private_key_file');
    return {
      name: this.#name,
      addresses: ip6 === undefined ? [ip] : [ip, ip6],
      ssh: { host, user, port: portOf(port), identityFile, jumpHost: this.#jumpHost() ?? bastion },
      labels: this.#labels(),
      taints: this.#taints(),
    };
  }

  /** The first of these variables that is set; undefined if only Ansible can evaluate it. Marks all as read. */
  #text(...keys: readonly string[]): string | undefined {
    const texts = keys.map((key) => {
      const value = below(this.#variables, key);
      const text = value === undefined || value === null ? '' : this.#evaluated(value);
      this.#read.set(key, text === undefined ? TEMPLATE : undefined);
      return text;
    });
    return texts.find((text) => text !== '');
  }

  /** Replaces references to other variables of the host. Undefined for any other template, and for encrypted values. */
  #evaluated(value: Json | undefined, depth = 0): string | undefined {
    const text = plain(value);
    if (text === undefined || typeof text === 'object' || depth > MAX_REFERENCE_DEPTH) return undefined;
    const replaced = String(text).replace(/\{\{\s*(\w+)\s*\}\}/g, (template, key: string) =>
      key === 'inventory_hostname' ? this.#name : (this.#evaluated(below(this.#variables, key), depth + 1) ?? template),
    );
    return /\{[{%]/.test(replaced) ? undefined : replaced;
  }

  #jumpHost(): string | undefined {
    const found = ['ansible_ssh_common_args', 'ansible_ssh_extra_args'].map((key) => {
      const text = this.#text(key) ?? '';
      const [option = '', ...hosts] = JUMP_HOST_OPTION.exec(text) ?? [];
      const host = hosts.find((each) => each !== undefined && parseJumpHost(each));
      const otherOptions = host ? text.replace(option, '') : text;
      if (otherOptions.trim()) this.#read.set(key, SSH_ARGUMENTS);
      return host;
    });
    return found.find(Boolean);
  }

  #labels(): Readonly<Record<string, string>> {
    const labels = below(this.#variables, 'node_labels');
    if (!isMap(labels)) return {};

    const evaluated: [string, string][] = [];
    this.#read.set('node_labels', undefined);
    for (const [key, value] of Object.entries(labels)) {
      const text = this.#evaluated(value ?? '');
      if (text === undefined) this.#read.set('node_labels', TEMPLATE);
      else evaluated.push([key, text]);
    }
    return Object.fromEntries(evaluated);
  }

  /** Kubespray's taints have the form `key=value:NoSchedule`. */
  #taints(): readonly Taint[] {
    const taints = below(this.#variables, 'node_taints');
    if (!isList(taints)) return [];
    const texts = taints.map((taint) => this.#evaluated(taint));
    this.#read.set('node_taints', texts.includes(undefined) ? TEMPLATE : undefined);
    return texts.flatMap((text) => {
      const [, key, value, effect] = /^([^=:]*)(?:=([^:]*))?:?(.*)$/s.exec(text ?? '') ?? [];
      // the schema of the cluster file checks the effect
      return key ? [{ key, ...(value && { value }), effect } as Taint] : [];
    });
  }
}

/** `-J HOST`, `-o ProxyJump=HOST`, or the ProxyCommand of Ansible's FAQ. */
const JUMP_HOST_OPTION =
  /-J\s*["']?([^\s"']+)["']?|-o\s*["']?ProxyJump[= ]["']?([^\s"']+)["']?|-o\s*["']?ProxyCommand[= ]["']?ssh(?: -q)? -W %h:%p(?: -q)? ([^\s"'-][^\s"']*)["']/i;
