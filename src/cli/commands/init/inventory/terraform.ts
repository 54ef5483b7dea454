import { below, isMap, type Json, listAt, textAt } from '../../../../util/json.ts';
import { type Inventory, InventoryError, type Machine } from './inventory.ts';

/** Takes the machines of a new cluster from Terraform's outputs. read.ts detects the format. */

/** The names of the outputs for each role. The first one that lists machines is used. */
const CONTROL_PLANE = ['control_plane', 'master_ips'];
const WORKERS = ['workers', 'worker_ips'];

/** Reads the output of `terraform output -json`. */
export function readTerraform(json: Json): Inventory {
  const names = Object.keys(isMap(json) ? json : {});
  const read = (outputs: readonly string[], namePrefix: string) => {
    const groups = outputs.map((name) => ({ name, machines: readGroup(name, below(json, name, 'value'), namePrefix) }));
    return groups.find(({ machines }) => machines.length) ?? { name: outputs[0], machines: [] };
  };
  const controlPlane = read(CONTROL_PLANE, 'cp');
  const workers = read(WORKERS, 'worker');

  const used = [controlPlane.name, workers.name, 'endpoint'];
  const why = 'outputs other than control_plane, workers and endpoint';
  return {
    machines: [...controlPlane.machines, ...workers.machines.map((each): Machine => ({ ...each, role: 'worker' }))],
    endpoint: textAt(json, 'endpoint', 'value') || undefined,
    unused: [{ names: names.filter((name) => !used.includes(name)), why, mayBeMachines: true }],
  };
}

/**
 * @param value addresses by name, a list of addresses, or one text with them.
 * @param namePrefix for machines without a name
 */
function readGroup(path: string, value: Json | undefined, namePrefix: string): readonly Machine[] {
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
