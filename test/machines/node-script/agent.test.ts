import { execFileSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { keepsExiting } from '../../../src/health/checks/work/kubelet.ts';
import { parseFacts } from '../../../src/machines/node-facts.ts';
import { openAgent } from '../../../src/machines/open-agent.ts';
import type { CommandResult, Transport } from '../../../src/machines/transport.ts';
import { inPlacingOrder, revisionIndex } from '../../../src/node-files/revision-index.ts';
import { packFiles, unpackFiles } from '../../../src/util/tar.ts';
import { facts, file, MANIFESTS, manifest, nodeFiles, PACKAGE, thrown } from '../../support/node-box.ts';

/** A node with the same response to every call. */
function answering(outcome: Partial<Omit<CommandResult, 'stdout'>> & { stdout?: string }) {
  const calls: (readonly string[])[] = [];
  const transport: Transport = {
    node: 'cp1',
    target: 'root@cp1',
    run: (argv) => {
      calls.push(argv);
      return Promise.resolve({ status: 0, stderr: '', ...outcome, stdout: Buffer.from(outcome.stdout ?? '') });
    },
    connect: () => Promise.resolve(),
    monitor: () => Promise.resolve(),
    forward: () => Promise.reject(new Error('not here')),
    close: () => Promise.resolve(),
  };
  return { agent: openAgent(transport, { packageDir: PACKAGE }), calls };
}

describe('the response of a node', () => {
  test.each([
    [76, 'no', 'refused', 'cp1: no'],
    [75, 'busy', 'locked', 'cp1: busy'],
    [1, 'the disk is full\n', 'failed', 'cp1: the disk is full'],
    [124, '', 'failed', 'cp1: commit took longer than 60 s on the node'],
    [64, 'wrong', 'internal', 'cp1: wrong'],
    [127, '', 'failed', 'cp1: `commit` failed with status 127 on the node, without a message'],
  ] as const)('exit status %i becomes an error', async (status, stderr, code, message) => {
    expect(await thrown(answering({ status, stderr }).agent.commit(1))).toMatchObject({ code, message });
  });

  test('is rejected if it is truncated or invalid', async () => {
    for (const stdout of ['', 'node\tcp1\t1\t1\n', 'Welcome to cp1!\nend\n'])
      expect((await thrown(facts(answering({ stdout }).agent))).message).toMatch(
        /^cp1: invalid output of `facts` on the node/,
      );
    expect((await thrown(answering({ stdout: 'no tar' }).agent.read(['/etc/hosts']))).message).toContain('`read`');
    expect((await thrown(answering({ stdout: 'no number' }).agent.stage(nodeFiles([]), 'd', 'ann'))).code).toBe(
      'failed',
    );
  });

  test('contains numeric owners if the node has no names for them', () => {
    const answer = (owners: string) =>
      [
        'node\tcp1\t1700000000123456789\t5',
        `owners\t${owners}`,
        'kubelet\tabsent\tabsent',
        'disk\t1\tno',
        'etcd-data\tno',
        'index\tf\tx\t640\tetcd:etcd\tnone\t/etc/b',
        'stat\t81a0\tUNKNOWN\troot\t1234\t0\t./etc/a',
        'stat\t81a0\troot\troot\t0\t0\t./etc/b',
        `${'a'.repeat(64)}  ./etc/a`,
        'end\n',
      ].join('\n');
    const seen = parseFacts(answer('yes'));
    expect(seen.clock).toBe(1700000000123);
    expect(seen.files.get('/etc/a')).toEqual({
      type: 'file',
      sha256: 'a'.repeat(64),
      mode: 0o640,
      owner: '1234:root',
    });
    expect(seen.files.get('/etc/b')?.owner).toBe('root:root');
    // files cannot be given to other users there, so every owner counts as correct
    expect(parseFacts(answer('no')).files.get('/etc/b')?.owner).toBe('etcd:etcd');
    expect(parseFacts(answer('no')).files.get('/etc/a')?.owner).toBe('root:root');
  });

  test('kubelet log lines with the headers of staticPodURL are removed', async () => {
    const stdout = 'a\nI1 "Adding pod URL with HTTP header" header={"Authorization":["secret"]}\nb\n\n';
    expect(await answering({ stdout }).agent.logs('kubelet', 3)).toBe('a\nb');
  });
});

describe('the input for a node', () => {
  test('has one argument per word, without control characters', async () => {
    const { agent, calls } = answering({});
    await agent.lock('ann\t\non a desk');
    await agent.rollBack("it's $(broken)");
    expect(calls[0]?.slice(0, 2)).toEqual(['sh', '-c']);
    expect(calls[0]?.slice(3, 5)).toEqual(['bootstrap', 'lock']);
    expect(calls[0]?.at(-1)).toBe('ann on a desk');
    expect(calls[1]?.at(-1)).toBe("it's $(broken)");
    expect(calls.flat().join(' ').length).toBeLessThan(600);
  });

  test.each(['etc/relative', '/', '/etc/../x', '/etc//x', '/etc/x/', '/etc/./x', '/etc/a\tb', '/etc/a\nb'])(
    'cannot contain the path %j',
    (path) => {
      expect(() => revisionIndex(nodeFiles([file(path, 'x')]), Buffer.from(''))).toThrow(/is not a valid file path/);
    },
  );

  test('is in installation order: certificates and keys, kubeconfigs, other files, kubelet, manifests', () => {
    const files = [
      manifest('etcd', ''),
      file('/var/lib/kubelet/config.yaml', '', { kind: 'kubelet' }),
      file('/etc/kubernetes/pki/apiserver.key', ''),
      file('/etc/kubernetes/scheduler.conf', '', { kind: 'pods' }),
      file('/etc/systemd/system/kubelet.service.d/20-bootstrap.conf', '', { kind: 'kubelet-unit' }),
      file('/etc/kubernetes/pki/apiserver-etcd-client.crt', ''),
      file('/etc/kubernetes/audit/policy.yaml', ''),
      file('/etc/kubernetes/pki/apiserver.crt', ''),
      file('/etc/kubernetes/pki/apiserver-etcd-client.key', ''),
    ];
    expect(inPlacingOrder(files).map(({ path }) => path)).toEqual([
      '/etc/kubernetes/pki/apiserver-etcd-client.crt',
      '/etc/kubernetes/pki/apiserver-etcd-client.key',
      '/etc/kubernetes/pki/apiserver.crt',
      '/etc/kubernetes/pki/apiserver.key',
      '/etc/kubernetes/scheduler.conf',
      '/etc/kubernetes/audit/policy.yaml',
      '/etc/systemd/system/kubelet.service.d/20-bootstrap.conf',
      '/var/lib/kubelet/config.yaml',
      `${MANIFESTS}/etcd.yaml`,
    ]);
  });

  test('is a tar that GNU tar can unpack, with long and unusual names, and vice versa', async () => {
    const dir = mkdtempSync(join(tmpdir(), 'bootstrap-tar-'));
    try {
      const files = ['index', `files/${'long-'.repeat(30)}/ü ${'x'.repeat(90)}`, 'files/empty'].map((path, i) => ({
        path,
        content: Buffer.alloc(i === 2 ? 0 : 700 * (i + 1), path),
      }));
      const tar = await packFiles(files);
      expect(await packFiles(files)).toEqual(tar);
      writeFileSync(join(dir, 'x.tar'), tar);
      expect(execFileSync('tar', ['-xf', 'x.tar', '-C', dir], { cwd: dir, encoding: 'utf8' })).toBe('');
      for (const { path, content } of files) expect(readFileSync(join(dir, path))).toEqual(content);
      const back = execFileSync('tar', ['-c', '-C', dir, '--', './index', `./${files[1]?.path}`, './files/empty']);
      expect([...(await unpackFiles(back))]).toEqual(files.map(({ path, content }) => [path, content]));
      expect([...(await unpackFiles(tar))]).toEqual(files.map(({ path, content }) => [path, content]));
      await expect(unpackFiles(tar.subarray(0, 700))).rejects.toThrow();
    } finally {
      rmSync(dir, { recursive: true });
    }
  });
});

test.for([
  ['start-pre', 0, true],
  ['running', 990_000_000, true],
  ['running', 900_000_000, false],
] as const)(
  'a restarted kubelet in the state %s, started at %i µs, keeps exiting: %s',
  ([state, started, expected]) => {
    const lines = ['node cp1 1 boot', 'kubelet active enabled', 'disk 1 yes', 'owners yes'];
    const output = [...lines, `kubelet-process ${state} 9 ${started} 1000`, 'end', ''].join('\n').replaceAll(' ', '\t');
    expect(keepsExiting(parseFacts(output).kubeletProcess)).toBe(expected);
  },
);
