import { cpSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { bootstrapWith, clusterDir, emptyDir } from '../../support/cli.ts';
import { ON_LOOPBACK, unprotectedFile } from '../../support/spec.ts';

const MOMENT = '2026-12-01T00:00:00.000Z';

test.each([
  ['of CAs', ['rotate-ca', 'all'], 'issue', 'pki/rotation/new/ca.key', 'current'],
  ['of the service-account key', ['rotate-sa-key'], 'sign', 'pki/rotation/new/sa.key', 'current'],
  ['of CAs, copied manually,', ['rotate-ca', 'all'], 'issue', 'pki/rotation/new/ca.key', 'earlier'],
  ['of the service-account key, copied manually,', ['rotate-sa-key'], 'sign', 'pki/rotation/new/sa.key', 'no'],
])(
  'a rotation %s whose cluster directory is lost is rolled back from an older copy',
  (_, what, phase, lost, generations) => {
    const dir = clusterDir(
      unprotectedFile(`nodes: [{name: cp1, addresses: [192.0.2.1]}]\ntransport: local\n${ON_LOOPBACK}`),
    );
    const [copy, root] = [emptyDir(), emptyDir()];
    const run = (where: string, status: number, ...words: readonly string[]) => {
      const ran = bootstrapWith({ BOOTSTRAP_NODE_ROOT: root }, where, ...words);
      expect(ran.status, `${words.join(' ')}\n${ran.stderr}`).toBe(status);
      return ran.stdout + ran.stderr;
    };
    run(dir, 0, 'init');
    cpSync(dir, copy, { recursive: true });
    run(dir, 0, 'certs', ...what);
    const path = join(dir, 'pki/rotation.json');
    // the phases as far as the directory goes, and then the node with its files
    for (const next of ['trust', phase]) {
      const journal = JSON.parse(readFileSync(path, 'utf8'));
      const record = { phase: next, begun: MOMENT, placed: MOMENT, proven: MOMENT };
      writeFileSync(path, JSON.stringify({ ...journal, settings: 'x', records: [...journal.records, record] }));
      run(dir, 0, 'render');
    }
    cpSync(join(dir, 'nodes/cp1'), root, { recursive: true });
    mkdirSync(join(root, 'var/lib/bootstrap'), { recursive: true });
    if (generations !== 'no')
      cpSync(
        join(generations === 'current' ? dir : copy, 'pki/generations'),
        join(root, 'var/lib/bootstrap/generations'),
      );
    expect(readFileSync(join(dir, lost), 'utf8')).toContain('PRIVATE KEY');
    rmSync(dir, { recursive: true });

    expect(run(copy, 0, 'certs', 'rotate-ca', '--from-nodes')).toContain('--rollback --apply');
    const { rotation } = JSON.parse(run(copy, 0, 'certs', 'rotate-ca', '--status', '-o', 'json'));
    expect(rotation).toMatchObject({ direction: 'back', phase: 'trust' });
    expect(run(copy, 2, 'plan')).not.toContain('out of date');

    // the last phase of the rollback removes the lost key from the node
    const journal = JSON.parse(readFileSync(join(copy, 'pki/rotation.json'), 'utf8'));
    run(copy, 0, 'render');
    const records = [...journal.records, { phase: 'prepare', begun: MOMENT }];
    writeFileSync(join(copy, 'pki/rotation.json'), JSON.stringify({ ...journal, records }));
    expect(run(copy, 2, 'plan')).not.toContain('out of date');
  },
);
