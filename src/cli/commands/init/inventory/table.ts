import { errorText } from '../../../../util/errors.ts';
import { listed } from '../../../../util/text.ts';
import { readAddresses } from '../../../../workflows/init/new-node.ts';
import {
  type Inventory,
  InventoryError,
  LIKELY_CONTROL_PLANE,
  LIKELY_WORKERS,
  type Machine,
  portOf,
  rejectGuess,
} from './inventory.ts';

/** A name or a comment that suggests a worker. Without a role, such a machine must not get the keys of a control-plane node. */
const SUGGESTS_WORKER = /worker|(?<![a-z])agents?(?![a-z])/i;
const SUGGESTS_CONTROL_PLANE = /master|control|(?<![a-z])(?:cp|ctrl)(?![a-z])/i;

/** `w1` is a worker, but in `cp-eu-w1-a`, or if all names have the same number, it is a region. */
function hasWorkerNumber(name: string, names: readonly string[]): boolean {
  const numberIn = (text: string) => /(?<![a-z])w-?\d+/i.exec(text)?.[0];
  if (numberIn(name) === undefined || SUGGESTS_CONTROL_PLANE.test(name)) return false;
  return names.length === 1 || names.some((other) => numberIn(other) !== numberIn(name));
}

/** Reads lines such as `cp1=10.0.0.11`, `cp1 ubuntu@10.0.0.11` or `node01 10.0.0.21 worker`; `#` starts a comment. */
export function readList(text: string): Inventory {
  let heading = '';
  const names = text.match(/^[ \t]*[^\s=#]+/gm) ?? [];
  const machines = text.split('\n').flatMap((whole, i): Machine[] => {
    const line = whole.replace(/#.*/, '').trim();
    if (/^\s*#/.test(whole)) heading = /^\W*(?:worker|agent)s?(?: nodes)?\W*$/i.test(whole) ? whole : '';
    if (!line) return [];

    const [name = '', addresses = '', role, ...more] = line.split(/\s*=\s*|\s+/);
    // the line is not quoted, because this may be a different file with secrets
    if (more.length || !/\d\.\d|:.*:/.test(addresses) || !/^(?:control-plane|worker)?$/.test(role ?? ''))
      throw new InventoryError(
        `line ${i + 1} is not a machine`,
        'use the form NAME=ADDRESS or NAME ADDRESS with an IP address, for workers with " worker" at the end',
      );

    const words = `${heading} ${name} ${whole.replace(/[^#]*/, '')}`;
    if (!role && (SUGGESTS_WORKER.test(words) || hasWorkerNumber(name, names)))
      throw new InventoryError(
        `line ${i + 1}: ${name} looks like a worker, but has no role`,
        'add " worker" or " control-plane" after its address',
      );
    return [{ name, ...readAddresses(addresses), ...(role === 'worker' && { role }) }];
  });
  return { machines, unused: [] };
}

/** Titles of columns, in lower case and without spaces and punctuation. */
const COLUMNS = {
  name: /^(?:(?:node|host|machine|server|vm)?name|node|host|machine|server)$/,
  address: /^(?:private|internal)?(?:ip(?:v4)?|(?:ip(?:v4)?)?address(?:es)?)$/,
  role: /roles?$/,
  ipv6: /^ipv?6(?:address)?$/,
  user: /^(?:ssh)?user(?:name)?$/,
  port: /^(?:ssh)?port$/,
} as const;

type Column = keyof typeof COLUMNS;

const CSV_FORM = 'use the columns name, address and role (control-plane or worker); optional: ipv6, user, port';

/** Reads CSV as spreadsheets save it. Without a line of titles, the columns are name, address and role. */
export async function readCsv(text: string): Promise<Inventory> {
  const [first = [], ...rest] = await rowsOf(text);
  const hasTitles = !/\d\.\d|:/.test(first[1] ?? '');
  const titles = hasTitles ? first : ['name', 'address', 'role'];
  const rows = hasTitles ? rest : [first, ...rest];
  const keys = titles.map((title) => title.toLowerCase().replace(/[^a-z\d]/g, ''));
  const cellsOf = (i: number) => rows.map((row) => row[i] ?? '');
  const titled = (column: Column) => keys.flatMap((key, i) => (COLUMNS[column].test(key) ? [i] : []));
  const filled = [...new Set(rows.flatMap((row) => row.flatMap((cell, i) => (cell ? [i] : []))))].sort((a, b) => a - b);
  const titleOf = (i: number) => titles[i] || `column ${i + 1}`;
  for (const column of ['name', 'address'] as const)
    if (!titled(column).length) throw new InventoryError(`has no column "${column}"`, CSV_FORM);
  const named = titled('role').filter((i) => filled.includes(i));
  const known = (Object.keys(COLUMNS) as Column[]).map((column) => titled(column)[0]);
  const roles = named.length ? named : filled.filter((i) => !known.includes(i) && areRoles(cellsOf(i)));
  if (roles.length > 1)
    throw new InventoryError(`has roles in the columns ${listed(roles.map(titleOf))}`, 'keep only one of them');
  const others = filled.filter((i) => !known.includes(i) && !roles.includes(i));
  const names = others.map(titleOf);
  const indexOf = (column: Column) => (column === 'role' ? roles : titled(column))[0] ?? -1;
  const hosts = cellsOf(indexOf('name'));
  const doubtful = others.filter((i) => mayBeRoles(keys[i] ?? '', cellsOf(i), hosts)).map(titleOf);
  const hasWorkers = SUGGESTS_WORKER.test(text) || hosts.some((name) => hasWorkerNumber(name, hosts));
  if (!roles.length && (doubtful.length || hasWorkers)) {
    const rename = names.length ? `if the roles are in another column (${listed(names)}), rename it; ` : '';
    throw new InventoryError('has no column "role", so all machines would be control-plane nodes', rename + CSV_FORM);
  }
  const machines = rows.map((row): Machine => {
    const cell = (column: Column) => row[indexOf(column)] || undefined;
    const [name = '', role = roles.length ? '' : 'control-plane'] = [cell('name'), cell('role')];
    const isWorker = LIKELY_WORKERS.test(role);
    // an empty cell must not give a worker the keys of a control-plane node
    if (!isWorker && !LIKELY_CONTROL_PLANE.test(role))
      throw new InventoryError(`${name}: the role ${JSON.stringify(role)} is not known`, CSV_FORM);
    const { addresses, ssh } = readAddresses([cell('address'), cell('ipv6')].join().replace(/[\s,;]+/g, ','));
    return {
      name,
      addresses,
      ssh: { user: ssh?.user ?? cell('user'), port: portOf(cell('port')) },
      ...(isWorker && { role: 'worker' }),
    };
  });
  const [role = ''] = cellsOf(indexOf('role'));
  if (machines.every((machine) => !machine.role)) rejectGuess([[role, machines.map(({ name }) => name)]], [], CSV_FORM);
  return { machines, unused: [{ names, why: 'columns other than name, address, role, ipv6, user and port' }] };
}

/** Whether a column with another title, such as `Type`, leaves no doubt: it has both roles, and nothing else. */
function areRoles(cells: readonly string[]): boolean {
  const others = cells.filter((cell) => !LIKELY_WORKERS.test(cell));
  return others.length > 0 && others.length < cells.length && others.every((cell) => LIKELY_CONTROL_PLANE.test(cell));
}

/** Titles of columns that describe the place or the hardware of a machine. */
const NOT_ROLES = /rack|zone|^(?:az|dc|os)$|region|site|location|room|datacent|cpu|cores|ram|memory|disk|model|vendor/;

/** Whether a column could divide the machines into control-plane nodes and others, with words that are not known. */
function mayBeRoles(title: string, cells: readonly string[], names: readonly string[]): boolean {
  if (cells.some((cell) => LIKELY_CONTROL_PLANE.test(cell)))
    return !cells.every((cell) => LIKELY_CONTROL_PLANE.test(cell));
  if (cells.length > 1 && cells.some((cell) => LIKELY_WORKERS.test(cell))) return true;
  if (NOT_ROLES.test(title) || names.every((name) => SUGGESTS_CONTROL_PLANE.test(name))) return false;
  const kinds = new Set(cells).size;
  return kinds === 2 || (kinds > 2 && kinds < cells.length);
}

async function rowsOf(text: string): Promise<readonly (readonly string[])[]> {
  const { parse } = await import('csv-parse/sync');
  // Excel reads and writes such a first line
  const [stated = '', separator] = /^"?sep=(.)"?\n/.exec(text) ?? [];
  const body = text.slice(stated.length);
  const delimiter = separator ?? /[,;\t]/.exec(body.replace(/"[^"]*"|^#.*/gm, ''))?.[0] ?? ',';

  try {
    const rows: string[][] = parse(body, { delimiter, relax_column_count: true, comment: '#', comment_no_infix: true });
    return rows.map((row) => row.map((cell) => cell.trim())).filter((row) => row.some(Boolean));
  } catch (error) {
    // the rest of the message quotes the file
    throw new InventoryError(`is not valid CSV: ${errorText(error).replace(/:.*?( at line \d+).*|:.*/s, '$1')}`);
  }
}
