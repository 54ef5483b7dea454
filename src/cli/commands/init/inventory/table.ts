import { errorText } from '../../../../util/errors.ts';
import { readAddresses } from '../new-node.ts';
import {
  type Inventory,
  InventoryError,
  LIKELY_CONTROL_PLANE,
  LIKELY_WORKERS,
  type Machine,
  portOf,
} from './inventory.ts';

/** Reads lines such as `cp1=10.0.0.11`, `cp1 ubuntu@10.0.0.11` or `node01 10.0.0.21 worker`; `#` starts a comment. */
export function readList(text: string): Inventory {
  const lines = text.split('\n').map((line) => line.replace(/#.*/, '').trim());
  const machines = lines.filter(Boolean).map((line): Machine => {
    const [name = '', addresses = '', role = 'control-plane', ...more] = line.split(/\s*=\s*|\s+/);
    if (more.length || !addresses || !/^(?:control-plane|worker)$/.test(role))
      throw new InventoryError(
        `${JSON.stringify(line.slice(0, 80))} is not a machine`,
        'use the form NAME=ADDRESS or NAME ADDRESS, for workers with " worker" at the end',
      );
    return { name, ...readAddresses(addresses), ...(role === 'worker' && { role }) };
  });
  return { machines, unused: [] };
}

/** Titles of columns, in lower case and without spaces and punctuation. */
const COLUMNS = {
  name: /^(?:(?:node|host|machine|server|vm)?name|node|host|machine|server)$/,
  address: /^(?:private|internal)?(?:ip(?:v4)?|(?:ip(?:v4)?)?address(?:es)?)$/,
  role: /^(?:node)?roles?$/,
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
  const indexOf = (column: Column) => keys.findIndex((key) => COLUMNS[column].test(key));
  for (const column of ['name', 'address'] as const)
    if (indexOf(column) < 0) throw new InventoryError(`has no column "${column}"`, CSV_FORM);
  const machines = rows.map((row): Machine => {
    const cell = (column: Column) => row[indexOf(column)] || undefined;
    const [name = '', role] = [cell('name'), cell('role')];
    const isWorker = LIKELY_WORKERS.test(role ?? '');
    // an empty cell must not give a worker the keys of a control-plane node
    if (!isWorker && !LIKELY_CONTROL_PLANE.test(role ?? (rows.some((each) => each[indexOf('role')]) ? '' : 'cp')))
      throw new InventoryError(`${name}: the role ${JSON.stringify(role ?? '')} is not known`, CSV_FORM);
    const { addresses, ssh } = readAddresses([cell('address'), cell('ipv6')].join().replace(/[\s,;]+/g, ','));
    return {
      name,
      addresses,
      ssh: { user: ssh?.user ?? cell('user'), port: portOf(cell('port')) },
      ...(isWorker && { role: 'worker' }),
    };
  });
  const used = new Set((Object.keys(COLUMNS) as Column[]).map(indexOf));
  const filled = new Set(rows.flatMap((row) => row.flatMap((cell, i) => (cell && !used.has(i) ? [i] : []))));
  const names = [...filled].sort((a, b) => a - b).map((i) => titles[i] || `column ${i + 1}`);
  return { machines, unused: [{ names, why: 'columns other than name, address, role, ipv6, user and port' }] };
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
