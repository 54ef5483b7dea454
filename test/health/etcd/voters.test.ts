import { expect, test } from 'vitest';
import { dataForQuorum } from '../../../src/health/etcd/data/voters.ts';
import { member } from '../../support/member-fixtures.ts';

const names = (digits: string) => [...digits].map((digit) => `cp${digit}`);

test.each([
  { what: 'two of three voters', voters: '123', data: '13', counted: '13', isEnough: true },
  { what: 'both remaining voters', voters: '12', learners: '3', data: '12', counted: '12', isEnough: true },
  { what: 'a voter and a learner', voters: '12', learners: '3', data: '13', counted: '1', isEnough: false },
  { what: 'a voter and a removed member', voters: '12', data: '13', counted: '1', isEnough: false },
  { what: 'only a learner', voters: '12', learners: '3', data: '3', counted: '', isEnough: false },
  {
    what: 'two of four voters and a learner',
    voters: '1234',
    learners: '5',
    data: '125',
    counted: '12',
    isEnough: false,
  },
  { what: 'the only voter of a growing cluster', voters: '1', data: '1', counted: '1', isEnough: true },
  { what: 'two silent nodes', data: '13', counted: '13', isEnough: true },
  { what: 'two silent nodes, of which one votes', stored: '12', data: '13', counted: '1', isEnough: false },
  { what: 'two silent voters', stored: '12', data: '12', counted: '12', isEnough: true },
  { what: 'silent nodes with unchecked peers', stored: '12345', data: '12', counted: '12', isEnough: true },
  { what: 'a silent node that lists only itself', stored: '1', data: '1', counted: '1', isEnough: false },
])('the data of $what is enough for a quorum: $isEnough', (row) => {
  const { voters = '', learners = '', stored, data, counted, isEnough } = row;
  const members = names(voters + learners).map((name) =>
    member(name, { endpointNode: name, voter: names(voters).includes(name) }),
  );
  const membership = { nodes: names('123'), members, storedVoters: stored ? names(stored) : undefined };

  expect(dataForQuorum(membership, names(data))).toEqual({ counted: names(counted), isEnough });
});
