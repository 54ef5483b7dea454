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
const ADDRESS_SUFFIX = /(?:[_-](?:private|internal|public))?[_-](?:ip(?:v4)?s?|(?:ip[_-])?address(?:es)?|hosts)$/;

/** The fields of a KubeOne group that are used. */
const KUBEONE_FIELDS =
  /^(?:hostnames|(?:private|public)_address|ssh_(?:user|port|private_key_file)|bastion(?:_user|_port)?|labels|untaint)$/;

/** The outputs, and a record of what was read from them. */
interface Outputs {
  readonly json: Json;
  readonly names: readonly string[];
  readonly used: Set<string>;
  readonly unusedFields: string[];
}

/** Reads the output of `terraform output -json`: `control_plane`, `workers` and `endpoint`, similar names, or the outputs for KubeOne. */
export function readTerraform(json: Json): Inventory {
  const outputs: Outputs = { json, names: Object.keys(isMap(json) ? json : {}), used: new Set(), unusedFields: [] };
  const hosts = readValue(outputs, 'kubeone_hosts');
  const api = readValue(outputs, 'kubeone_api');

  const controlPlane = [
    ...readNamed(outputs, CONTROL_PLANE, 'cp'),
    ...readGroup(outputs, 'kubeone_hosts.control_plane', below(hosts, 'control_plane'), 'cp'),
  ];
  const workers = readNamed(outputs, WORKERS, 'worker');
  for (const [name, group] of Object.entries(readValue(outputs, 'kubeone_static_workers') ?? {}))
    workers.push(...readGroup(outputs, `kubeone_static_workers.${name}`, group, `${name}-`));

  const machines = completeByGuess(outputs, controlPlane, workers);
  const endpoint = textAt(readValue(outputs, 'endpoint')) || textAt(api, 'endpoint') || undefined;

  const { names, used, unusedFields } = outputs;
  unusedFields.push(
    ...unusedOf('kubeone_hosts', hosts, /^control_plane$/),
    ...unusedOf('kubeone_api', api, /^endpoint$/),
  );
  return {
    machines,
    endpoint,
    unused: [
      { names: names.filter((name) => !used.has(name)), why: 'outputs other than control_plane, workers and endpoint' },
      { names: unusedFields, why: "KubeOne's settings; set them in the cluster file if you need them" },
    ],
  };
}

/**
 * All machines. If no output states the machines of a role, they are taken from an output with a likely name.
 * Names are compared by their stem, the part before the address suffix: `master` in `master_ips`.
 */
function completeByGuess(
  outputs: Outputs,
  statedControlPlane: readonly Machine[],
  statedWorkers: readonly Machine[],
): readonly Machine[] {
  const stems = statedControlPlane.length ? [] : stemsOf(outputs, LIKELY_CONTROL_PLANE);
  const candidates = stems.map((stem) => ({ stem, machines: readLikely(outputs, stem, 'cp') }));
  const controlPlane = candidates.find(({ machines }) => machines.length)?.machines ?? statedControlPlane;

  const workerStems = stemsOf(outputs, LIKELY_WORKERS);
  const workerStem = workerStems.find((each) => /worker|agent/i.test(each)) ?? workerStems[0];
  const workerCandidates = statedWorkers.length ? statedWorkers : readLikely(outputs, workerStem, 'worker');

  const addressesOf = (machines: readonly Machine[]) => machines.flatMap(({ addresses }) => addresses.slice(0, 1));
  rejectGuess(
    candidates.map(({ stem, machines }) => [stem, addressesOf(machines)]),
    addressesOf(workerCandidates),
    'add an output control_plane with the addresses of the control-plane nodes',
  );

  // `node_ips` may list all machines
  const isNotControlPlane = ({ addresses }: Machine) =>
    !controlPlane.some((each) => each.addresses[0] === addresses[0]);
  const workers = statedWorkers.length ? statedWorkers : workerCandidates.filter(isNotControlPlane);
  return [...controlPlane, ...workers.map((machine): Machine => ({ ...machine, role: 'worker' }))];
}

/** `worker` for `worker_private_ips`. */
const stemOf = (name: string) => name.replace(ADDRESS_SUFFIX, '');

function stemsOf({ names }: Outputs, pattern: RegExp): readonly string[] {
  const stems = names.filter((name) => ADDRESS_SUFFIX.test(name)).map(stemOf);
  return [...new Set(stems)].filter((stem) => pattern.test(stem));
}

/**
 * The machines of the outputs with this stem. If there are private and public addresses, nodes get the private ones,
 * and ssh uses the public ones.
 */
function readLikely(outputs: Outputs, stem: string | undefined, namePrefix: string): readonly Machine[] {
  const found = outputs.names.filter((name) => ADDRESS_SUFFIX.test(name) && stemOf(name) === stem);
  const nodeOutput = found.find((name) => /private|internal/.test(name)) ?? found[0];
  if (nodeOutput === undefined) return [];

  const read = (name: string) => readGroup(outputs, name, readValue(outputs, name), namePrefix);
  const publicOutput = found.find((name) => name !== nodeOutput && name.includes('public'));
  const publicMachines = publicOutput === undefined ? [] : read(publicOutput);
  return read(nodeOutput).map((machine) => ({
    ...machine,
    ssh: { host: publicMachines.find(({ name }) => name === machine.name)?.addresses[0] },
  }));
}

function readNamed(outputs: Outputs, pattern: RegExp, namePrefix: string): Machine[] {
  const names = outputs.names.filter((name) => pattern.test(name));
  return names.flatMap((name) => readGroup(outputs, name, readValue(outputs, name), namePrefix));
}

function readValue({ json, used }: Outputs, name: string): Json | undefined {
  used.add(name);
  return below(json, name, 'value');
}

function readGroup(
  { unusedFields }: Outputs,
  path: string,
  found: Json | undefined,
  namePrefix: string,
): readonly Machine[] {
  const isOfKubeOne = isMap(found) && ('private_address' in found || 'public_address' in found);
  if (!isOfKubeOne) return plainGroup(path, found, namePrefix);

  unusedFields.push(...unusedOf(path, found, KUBEONE_FIELDS));
  return kubeOneGroup(found, namePrefix);
}

/** The paths of the fields that are set, but not known. */
function unusedOf(path: string, map: Json | undefined, known: RegExp): readonly string[] {
  if (!isMap(map)) return [];
  return Object.entries(map)
    .filter(([key, value]) => !known.test(key) && !isEmpty(value))
    .map(([key]) => `${path}.${key}`);
}

const isEmpty = (value: Json): boolean => !value || (typeof value === 'object' && !Object.keys(value).length);

/**
 * @param value addresses by name, a list of addresses, or one text with them.
 * @param namePrefix for machines without a name
 */
function plainGroup(path: string, value: Json | undefined, namePrefix: string): readonly Machine[] {
  const list = typeof value === 'string' ? value.split(/[\s,]+/).filter(Boolean) : listAt(value);
  const entries = isMap(value)
    ? Object.entries(value)
    : list.map((each, i) => [`${namePrefix}${i + 1}`, each] as const);
  return entries.map(([name, found]) => {
    const addresses = [found].flat();
    if (addresses.every((each) => typeof each === 'string')) return { name, addresses };
    throw new InventoryError(
      `the output ${path} contains other values than addresses`,
      'make it a map from names to IP addresses, such as { for vm in aws_instance.nodes : vm.tags.Name => vm.private_ip }',
    );
  });
}

function kubeOneGroup(group: JsonMap, namePrefix: string): readonly Machine[] {
  // '', 0 and null count as not set
  const text = (...keys: readonly (string | number)[]) => String(below(group, ...keys) || '') || undefined;
  const privateAddresses = listAt(group, 'private_address');
  const publicAddresses = listAt(group, 'public_address');

  const user = text('ssh_user');
  const ssh = {
    user,
    port: portOf(text('ssh_port')),
    identityFile: text('ssh_private_key_file'),
    jumpHost: jumpHostOf(text('bastion'), text('bastion_user') ?? user, text('bastion_port')),
  };
  const labels = Object.fromEntries(Object.entries(group['labels'] ?? {}).map(([key, each]) => [key, String(each)]));

  return (privateAddresses.length ? privateAddresses : publicAddresses).map((address, i) => ({
    name: text('hostnames', i) ?? `${namePrefix}${i + 1}`,
    addresses: [String(address)],
    ssh: { ...ssh, host: text('public_address', i) },
    labels,
    isSchedulable: group['untaint'] === true,
  }));
}
