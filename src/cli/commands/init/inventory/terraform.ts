import { below, isMap, type Json, type JsonMap, listAt, textAt } from '../../../../util/json.ts';
import {
  CONTROL_PLANE,
  type Inventory,
  InventoryError,
  jumpHostOf,
  LIKELY_CONTROL_PLANE,
  LIKELY_WORKERS,
  type Machine,
  portOf,
  rejectGuess,
  WORKERS,
} from './inventory.ts';

/** The end of names such as `worker_private_ips`. */
const ADDRESSES = /(?:[_-](?:private|internal|public))?[_-](?:ip(?:v4)?s?|(?:ip[_-])?address(?:es)?|hosts)$/;

/** The fields of a KubeOne group that are used. */
const OF_KUBEONE =
  /^(?:hostnames|(?:private|public)_address|ssh_(?:user|port|private_key_file)|bastion(?:_user|_port)?|labels|untaint)$/;

/** Reads the output of `terraform output -json`: `control_plane`, `workers` and `endpoint`, similar names, or the outputs for KubeOne. */
export function readTerraform(outputs: Json): Inventory {
  const names = Object.keys(isMap(outputs) ? outputs : {});
  const used = new Set<string>();
  const unusedFields: string[] = [];
  const value = (name: string) => {
    used.add(name);
    return below(outputs, name, 'value');
  };

  const unusedOf = (path: string, map: Json | undefined, known: RegExp) =>
    Object.entries(isMap(map) ? map : {}).flatMap(([key, each]) =>
      known.test(key) || isEmpty(each) ? [] : [`${path}.${key}`],
    );

  const group = (path: string, found: Json | undefined, prefix: string): readonly Machine[] => {
    if (!isMap(found) || !('private_address' in found || 'public_address' in found))
      return plainGroup(path, found, prefix);
    unusedFields.push(...unusedOf(path, found, OF_KUBEONE));
    return kubeOneGroup(found, prefix);
  };

  const named = (exact: RegExp, prefix: string) =>
    names.filter((name) => exact.test(name)).flatMap((name) => group(name, value(name), prefix));

  const stemOf = (name: string) => name.replace(ADDRESSES, '');
  const stemsOf = (pattern: RegExp) =>
    [...new Set(names.filter((name) => ADDRESSES.test(name)).map(stemOf))].filter((stem) => pattern.test(stem));

  /** Of two such outputs, the one with private addresses has the nodes, and the public ones are for ssh. */
  const likely = (stem: string | undefined, prefix: string): readonly Machine[] => {
    const found = names.filter((name) => ADDRESSES.test(name) && stemOf(name) === stem);
    const inside = found.find((name) => /private|internal/.test(name)) ?? found[0];
    if (inside === undefined) return [];
    const outside = found.find((name) => name !== inside && name.includes('public'));
    const hosts = outside === undefined ? [] : group(outside, value(outside), prefix);
    return group(inside, value(inside), prefix).map((machine) => ({
      ...machine,
      ssh: { host: hosts.find(({ name }) => name === machine.name)?.addresses[0] },
    }));
  };

  const hosts = value('kubeone_hosts');
  const api = value('kubeone_api');
  const controlPlane = [
    ...named(CONTROL_PLANE, 'cp'),
    ...group('kubeone_hosts.control_plane', below(hosts, 'control_plane'), 'cp'),
  ];
  const workers = [
    ...named(WORKERS, 'worker'),
    ...Object.entries(value('kubeone_static_workers') ?? {}).flatMap(([name, each]) =>
      group(`kubeone_static_workers.${name}`, each, `${name}-`),
    ),
  ];

  const candidates = (controlPlane.length ? [] : stemsOf(LIKELY_CONTROL_PLANE)).map(
    (stem) => [stem, likely(stem, 'cp')] as const,
  );
  const first = candidates.find(([, machines]) => machines.length)?.[1] ?? controlPlane;

  const stems = stemsOf(LIKELY_WORKERS);
  const stem = stems.find((each) => /worker|agent/i.test(each)) ?? stems[0];
  const listed = workers.length ? workers : likely(stem, 'worker');

  const addressesOf = (machines: readonly Machine[]) => machines.flatMap(({ addresses }) => addresses.slice(0, 1));
  rejectGuess(
    candidates.map(([name, machines]) => [name, addressesOf(machines)]),
    addressesOf(listed),
    'add an output control_plane with the addresses of the control-plane nodes',
  );

  // `node_ips` may list all machines
  const isOther = ({ addresses }: Machine) => !first.some((each) => each.addresses[0] === addresses[0]);
  const others = workers.length ? workers : listed.filter(isOther);

  const endpoint = textAt(value('endpoint')) || textAt(api, 'endpoint') || undefined;
  unusedFields.push(
    ...unusedOf('kubeone_hosts', hosts, /^control_plane$/),
    ...unusedOf('kubeone_api', api, /^endpoint$/),
  );
  return {
    machines: [...first, ...others.map((machine): Machine => ({ ...machine, role: 'worker' }))],
    endpoint,
    unused: [
      { names: names.filter((name) => !used.has(name)), why: 'outputs other than control_plane, workers and endpoint' },
      { names: unusedFields, why: "KubeOne's settings; set them in the cluster file if you need them" },
    ],
  };
}

const isEmpty = (value: Json): boolean => !value || (typeof value === 'object' && !Object.keys(value).length);

/**
 * @param value addresses by name, a list of addresses, or one text with them.
 * @param prefix for machines without a name
 */
function plainGroup(path: string, value: Json | undefined, prefix: string): readonly Machine[] {
  const list = typeof value === 'string' ? value.split(/[\s,]+/).filter(Boolean) : listAt(value);
  const entries = isMap(value) ? Object.entries(value) : list.map((each, i) => [`${prefix}${i + 1}`, each] as const);
  return entries.map(([name, found]) => {
    const addresses = [found].flat();
    if (addresses.every((each) => typeof each === 'string')) return { name, addresses };
    throw new InventoryError(
      `the output ${path} contains other values than addresses`,
      'make it a map from names to IP addresses, such as { for vm in aws_instance.nodes : vm.tags.Name => vm.private_ip }',
    );
  });
}

function kubeOneGroup(group: JsonMap, prefix: string): readonly Machine[] {
  const text = (...keys: readonly (string | number)[]) => String(below(group, ...keys) || '') || undefined;
  const inside = listAt(group, 'private_address');
  const outside = listAt(group, 'public_address');

  const user = text('ssh_user');
  const ssh = {
    user,
    port: portOf(text('ssh_port')),
    identityFile: text('ssh_private_key_file'),
    jumpHost: jumpHostOf(text('bastion'), text('bastion_user') ?? user, text('bastion_port')),
  };
  const labels = Object.fromEntries(Object.entries(group['labels'] ?? {}).map(([key, each]) => [key, String(each)]));

  return (inside.length ? inside : outside).map((address, i) => ({
    name: text('hostnames', i) ?? `${prefix}${i + 1}`,
    addresses: [String(address)],
    ssh: { ...ssh, host: text('public_address', i) },
    labels,
    isSchedulable: group['untaint'] === true,
  }));
}
