import { expect, it } from 'vitest';
import { flagsIn, flagText, lastFlag, valuesByName } from '../../../src/kubernetes/flags/command-line.ts';

it('flags are parsed as the components parse them, with the value after = or in the next argument', () => {
  const flags = flagsIn([
    'etcd',
    '--name=a=b',
    '--data-dir',
    '/data',
    '--force',
    '--v=1',
    '-v=4',
    '--empty=',
    '--last',
  ]);
  expect(flags).toEqual([
    { name: 'name', value: 'a=b' },
    { name: 'data-dir', value: '/data' },
    { name: 'force', value: undefined },
    { name: 'v', value: '1' },
    { name: 'v', value: '4' },
    { name: 'empty', value: '' },
    { name: 'last', value: undefined },
  ]);
  expect(flags.map(flagText).slice(1, 3)).toEqual(['--data-dir=/data', '--force']);
  expect(lastFlag(flags, 'v')?.value).toBe('4');
  expect(valuesByName(flags).get('v')).toEqual(['1', '4']);
  expect(valuesByName(flags).get('last')).toEqual(['true']);
});
