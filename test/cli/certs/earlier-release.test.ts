import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { bootstrap, clusterDir } from '../../support/cli.ts';
import { unprotectedFile } from '../../support/spec.ts';

const MOMENT = '2026-11-24T04:00:00.000Z';
const DONE = { placed: MOMENT, proven: MOMENT };

/** The journal of a release in which the controller-manager got the new CA in a phase `sign`, after `issue`. */
const journal = (direction: string, ...phases: readonly string[]) => ({
  version: 1,
  subjects: ['kubernetes', 'etcd', 'front-proxy'],
  direction,
  records: phases.map((phase) => ({ phase, begun: MOMENT, ...DONE })),
});

test('every command can read a CA rotation of an earlier version in any phase, and continue or roll it back', () => {
  const dir = clusterDir(unprotectedFile('nodes: [{name: cp1, addresses: [192.0.2.1]}]'));
  for (const words of [['init'], ['certs', 'rotate-ca', 'all']]) expect(bootstrap(dir, ...words).status).toBe(0);
  const ran = (...words: readonly string[]) => {
    const { status, stdout, stderr } = bootstrap(dir, ...words);
    expect(status, `${words.join(' ')}\n${stderr}`).toBe(0);
    return stdout;
  };
  const rotation = () => JSON.parse(ran('certs', 'rotate-ca', '--status', '-o', 'json')).rotation;
  const given = (...from: Parameters<typeof journal>) =>
    writeFileSync(join(dir, 'pki/rotation.json'), JSON.stringify(journal(...from)));

  given('forward', 'prepare', 'trust', 'issue');
  // kubelets and the controller-manager do not have the new CA yet
  expect(rotation()).toMatchObject({
    phase: 'issue',
    mayTurnBack: true,
    records: [{}, {}, { phase: 'issue', begun: MOMENT }],
  });
  expect(rotation().records.at(-1).placed).toBeUndefined();
  given('back', 'prepare', 'trust', 'issue', 'sign', 'issue');
  expect(rotation()).toMatchObject({ phase: 'trust', direction: 'back' });
  given('forward', 'prepare', 'trust', 'issue', 'sign');
  expect(rotation()).toMatchObject({ phase: 'issue', mayTurnBack: true });
  expect(rotation().records.at(-1)).toMatchObject(DONE);
  ran('render');
  expect(ran('certs', 'list')).toMatch(/apiserver .* kubernetes new/);
});
