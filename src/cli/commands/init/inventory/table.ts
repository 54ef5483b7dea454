import { errorText } from '../../../../util/errors.ts';
import { sameJson } from '../../../../util/json.ts';
import { listed } from '../../../../util/text.ts';
import { readAddresses } from '../../../../workflows/init/new-node.ts';
import { type Inventory, InventoryError, type Machine, portOf } from './inventory.ts';

/** Takes the machines of a new cluster from a plain list or a CSV file. read.ts detects the format. */

/** The cells of the column `role`. */
const CONTROL_PLANE = /^(?:control[ _-]?plane|master|controller|cp)s?$/i;
const WORKER = /^(?:worker|node|agent)s?$/i;

/** Suggests a worker. Without a role, such a machine must not get the keys of a control-plane node. */
const SUGGESTS_WORKER = /worker|(?<![a-z])agents?(?![a-z])/i;
const SUGGESTS_CONTROL_PLANE = /master|control|(?<![a-z])(?:cp|ctrl)(?![a-z])/i;

/** A comment such as `# workers` or `### Agent nodes`. */
const WORKERS_HEADING = /^\W*(?:worker|agent)s?(?: nodes)?\W*$/i;

/** Whether a name has a worker number such as `w1`. In `cp-eu-w1-a`, or if all names share it, that is a region. */
function hasWorkerNumber(name: string, names: readonly string[]): boolean {
  const numberIn = (text: string) => /(?<![a-z])w-?\d+/i.exec(text)?.[0];
  if (numberIn(name) === undefined || SUGGESTS_CONTROL_PLANE.test(name)) return false;
  return names.length === 1 || names.some((other) => numberIn(other) !== numberIn(name));
}

/** Reads lines such as `cp1=10.0.0.11`, `cp1 ubuntu@10.0.0.11` or `node01 10.0.0.21 worker`; `#` starts a comment. */
export function readList(text: string): Inventory {
  const names = text.match(/^[ \t]*[^\s=#]+/gm) ?? [];
  const machines: Machine[] = [];
  let workersHeading = '';

  for (const [i, rawLine] of text.split('\n').entries()) {
    const isComment = /^\s*#/.test(rawLine);
    if (isComment) workersHeading = WORKERS_HEADING.test(rawLine) ? rawLine : '';
    const line = rawLine.replace(/#.*/, '').trim();
    if (!line) continue;

    const { name, addresses, role } = splitLine(line, i + 1);
    const comment = rawLine.replace(/[^#]*/, '');
    if (!role && (SUGGESTS_WORKER.test(`${workersHeading} ${name} ${comment}`) || hasWorkerNumber(name, names)))
      throw new InventoryError(
        `line ${i + 1}: ${name} looks like a worker, but has no role`,
        'add " worker" or " control-plane" after its address',
      );
    machines.push({ name, ...readAddresses(addresses), ...(role === 'worker' && { role }) });
  }
  return { machines, unused: [] };
}

function splitLine(line: string, lineNumber: number) {
  const [name = '', addresses = '', role, ...more] = line.split(/\s*=\s*|\s+/);
  const hasIpAddress = /\d\.\d|:.*:/.test(addresses);
  const isRoleValid = !role || role === 'control-plane' || role === 'worker';
  if (!more.length && hasIpAddress && isRoleValid) return { name, addresses, role };

  // the line is not quoted, because this may be a different file with secrets
  throw new InventoryError(
    `line ${lineNumber} is not a machine`,
    'use the form NAME=ADDRESS or NAME ADDRESS with an IP address, for workers with " worker" at the end',
  );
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

type Row = readonly string[];

/** A column of the file. */
interface FileColumn {
  readonly index: number;
  readonly title: string;
  /** The title in the form of `COLUMNS`. */
  readonly key: string;
  readonly cells: readonly string[];
}

/** The columns of the file by their meaning. */
type KnownColumns = Readonly<Record<Column, FileColumn | undefined>>;

/** Reads CSV as spreadsheets save it. Without a line of titles, the columns are name, address and role. */
export async function readCsv(text: string): Promise<Inventory> {
  const [first = [], ...rest] = withoutHeading(await rowsOf(text));
  // without titles, the second cell is an IP address
  const hasTitles = !/\d\.\d|:/.test(first[1] ?? '');
  const titles = hasTitles ? first : ['name', 'address', 'role'];
  const rows = hasTitles ? rest : [first, ...rest];
  const { known, others } = identifyColumns(columnsOf(titles, rows));
  if (!known.role) rejectUnmarkedWorkers(text, known.name?.cells ?? [], others);

  const machines = rows.map((row) => readRow(row, known));
  const names = titlesOf(others);
  return { machines, unused: [{ names, why: 'columns other than name, address, role, ipv6, user and port' }] };
}

/** A spreadsheet may have a heading in one cell above the titles. */
function withoutHeading(rows: readonly Row[]): readonly Row[] {
  const start = rows.findIndex((row) => row.filter(Boolean).length > 1);
  const isTitles = rows[start]?.some((cell) => COLUMNS.name.test(keyOf(cell)));
  return isTitles ? rows.slice(start) : rows;
}

const keyOf = (title: string): string => title.toLowerCase().replace(/[^a-z\d]/g, '');

/** Rows can have more cells than there are titles. */
function columnsOf(titles: Row, rows: readonly Row[]): readonly FileColumn[] {
  const length = rows.reduce((most, row) => Math.max(most, row.length), titles.length);
  return Array.from({ length }, (_, index) => {
    const title = titles[index] ?? '';
    return {
      index,
      title: title || `column ${index + 1}`,
      key: keyOf(title),
      cells: rows.map((row) => row[index] ?? ''),
    };
  });
}

const titlesOf = (columns: readonly FileColumn[]): readonly string[] => columns.map(({ title }) => title);

/** Finds the columns by their titles. `others` are the remaining non-empty columns. */
function identifyColumns(columns: readonly FileColumn[]) {
  const titled = (column: Column) => {
    // several columns may match: prefer those with content, and accept more than one only if their cells are equal
    const all = columns.filter(({ key, cells }) => COLUMNS[column].test(key) && cells.some(Boolean));
    const [first = columns.find(({ key }) => COLUMNS[column].test(key))] = all;
    if (all.some(({ cells }) => !sameJson([...cells], [...(first?.cells ?? [])])))
      throw new InventoryError(
        `the columns ${listed(titlesOf(all))} could each be "${column}"`,
        'rename or remove all but the right one',
      );
    return first;
  };
  const byTitle: KnownColumns = {
    name: titled('name'),
    address: titled('address'),
    role: titled('role'),
    ipv6: titled('ipv6'),
    user: titled('user'),
    port: titled('port'),
  };
  for (const column of ['name', 'address'] as const)
    if (!byTitle[column]) throw new InventoryError(`has no column "${column}"`, CSV_FORM);

  // next to a column such as "switch", a column "port" may mean the port of a network switch
  const switchColumn = byTitle.port?.key === 'port' && columns.find(({ key }) => /switch|panel|vlan/.test(key));
  if (switchColumn)
    throw new InventoryError(
      `the column ${byTitle.port?.title} could belong to SSH or to ${switchColumn.title}`,
      'rename it to "SSH port", or to something else',
    );

  const others = columns.filter((column) => column.cells.some(Boolean) && !Object.values(byTitle).includes(column));
  return { known: byTitle, others };
}

/** Rejects a file without roles if anything in it suggests that some machines are workers. */
function rejectUnmarkedWorkers(text: string, hosts: readonly string[], others: readonly FileColumn[]): void {
  const mayHaveRoles = others.some(({ key, cells }) => mayBeRoles(key, cells, hosts));
  const hasWorkers = SUGGESTS_WORKER.test(text) || hosts.some((name) => hasWorkerNumber(name, hosts));
  if (!mayHaveRoles && !hasWorkers) return;

  const names = titlesOf(others);
  const rename = names.length ? `if the roles are in another column (${listed(names)}), rename it; ` : '';
  throw new InventoryError('has no column "role", so all machines would be control-plane nodes', rename + CSV_FORM);
}

function readRow(row: Row, known: KnownColumns): Machine {
  const cell = (meaning: Column) => {
    const column = known[meaning];
    if (!column) return undefined;
    return row[column.index] || undefined;
  };

  const name = cell('name') ?? '';
  const role = known.role ? (cell('role') ?? '') : 'control-plane';
  const isWorker = WORKER.test(role);
  // an empty cell must not give a worker the keys of a control-plane node
  if (!isWorker && !CONTROL_PLANE.test(role))
    throw new InventoryError(`${name}: the role ${JSON.stringify(role)} is not known`, CSV_FORM);

  const { addresses, ssh } = readAddresses([cell('address'), cell('ipv6')].join().replace(/[\s,;]+/g, ','));
  return {
    name,
    addresses,
    ssh: { user: ssh?.user ?? cell('user'), port: portOf(cell('port')) },
    ...(isWorker && { role: 'worker' }),
  };
}

/** Titles of columns that describe the place or the hardware of a machine. */
const NOT_ROLES =
  /^number$|rack|zone|^(?:az|dc|os)$|region|site|location|room|datacent|cpu|cores|ram|memory|disk|model|vendor/;

/** Whether a column could divide the machines into control-plane nodes and others, with words that are not known. */
function mayBeRoles(title: string, cells: readonly string[], names: readonly string[]): boolean {
  if (cells.some((cell) => CONTROL_PLANE.test(cell))) return !cells.every((cell) => CONTROL_PLANE.test(cell));
  if (cells.length > 1 && cells.some((cell) => WORKER.test(cell.replace(/.*[ _-]/, '')))) return true;
  if (NOT_ROLES.test(title) || names.every((name) => SUGGESTS_CONTROL_PLANE.test(name))) return false;

  // a column of roles has two different values, or more if some of them repeat
  const kinds = new Set(cells).size;
  return kinds === 2 || (kinds > 2 && kinds < cells.length);
}

async function rowsOf(text: string): Promise<readonly Row[]> {
  const { parse } = await import('csv-parse/sync');
  // Excel may state the separator in a first line such as `sep=;`
  const [separatorLine = '', separator] = /^"?sep=(.)"?\n/.exec(text) ?? [];
  // a first column with the title # has the numbers of the rows, and is not a comment
  const body = text.slice(separatorLine.length).replace(/^#(?=[,;\t])/m, 'number');
  const withoutQuotesAndComments = body.replace(/"[^"]*"|^#.*/gm, '');
  const delimiter = separator ?? /[,;\t]/.exec(withoutQuotesAndComments)?.[0] ?? ',';

  try {
    const rows: string[][] = parse(body, { delimiter, relax_column_count: true, comment: '#', comment_no_infix: true });
    return rows.map((row) => row.map((cell) => cell.trim())).filter((row) => row.some(Boolean));
  } catch (error) {
    // keep only the kind of error and the line number: the rest of the message quotes the file, which may contain
    // secrets
    throw new InventoryError(`is not valid CSV: ${errorText(error).replace(/:.*?( at line \d+).*|:.*/s, '$1')}`);
  }
}
