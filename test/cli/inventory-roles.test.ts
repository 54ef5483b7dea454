import { expect, test } from 'vitest';
import { readCsv, readList } from '../../src/cli/commands/init/inventory/table.ts';

const list = (names: string) => async () =>
  readList(
    names
      .split(' ')
      .map((name, i) => `${name}=10.0.0.${i + 1}\n`)
      .join(''),
  );
/** @param rows `NAME,CELL` for each machine */
const csv = (title: string, rows: string) => () =>
  readCsv(
    `address,name,${title}\n${rows
      .split(' ')
      .map((row, i) => `10.0.0.${i + 1},${row}\n`)
      .join('')}`,
  );
test.each([
  ['names with a region', list('cp-eu-w1-a cp-eu-w2-a cp-eu-w3-a')],
  ['names with the same region', list('eu-w1-a eu-w1-b eu-w1-c')],
  ['a column rack', csv('rack', 'a,w1 b,w1 c,w2')],
  ['a column with a value for each machine', csv('asset', 'a,17 b,18 c,19')],
  ['a column with one value', csv('owner', 'a,ops b,ops c,ops')],
  ['names that state the role', csv('owner', 'cp1,ops cp2,ops cp3,dev')],
])('three control-plane nodes are read from %s', async (_, read) => {
  expect((await read()).machines.map(({ role }) => role)).toEqual([undefined, undefined, undefined]);
});

test.each([
  ['a numbered worker', list('cp1 w1 w2')],
  ['a numbered worker in CSV', csv('rack', 'a,r1 k8s-w1,r2 k8s-w2,r3')],
  ['a column with two unknown values', csv('Typ', 'a,M b,W c,W')],
  ['a column with three roles', csv('use', 'a,master b,etcd c,compute')],
])('the roles are not guessed for %s', async (_, read) => {
  await expect(read()).rejects.toThrow(/worker|control-plane nodes/);
});

test.each([
  ['name,IP,Private IP\ncp1,203.0.113.1,10.0.0.1\n', 'could each be "address"'],
  ['Host,VM name,IP\nesx1,cp1,10.0.0.1\n', 'could each be "name"'],
  ['name,IP,Switch,Port\ncp1,10.0.0.1,sw1,17\n', 'could belong to SSH'],
])('the ambiguous table %j is rejected', async (text, message) => {
  await expect(readCsv(text)).rejects.toThrow(message);
});

test.each(['#,name,IP\n1,cp1,10.0.0.1\n', 'Our servers,,\nname,IP,rack\ncp1,10.0.0.1,r1\n'])(
  'the table %j is read',
  async (text) => {
    expect((await readCsv(text)).machines).toMatchObject([{ name: 'cp1', addresses: ['10.0.0.1'] }]);
  },
);
