import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { makeBox, program } from '../../support/node-box.ts';

/** Runs `await-health` without any time to wait. @param curl the body of a shell script, which gets the URL as $url */
async function check(words: string, curl: string, log: readonly string[] = []) {
  const box = makeBox();
  onTestFinished(() => box.remove());
  program(join(box.dir, 'bin', 'curl'), `for url; do :; done\n${curl}`);
  const lines = log.map((line) => `2027-01-10T01:00:00.000000000Z stderr F ${line}\n`);
  box.write('/var/log/pods/kube-system_etcd-cp1_0a/etcd/0.log', lines.join(''));

  const { status, stderr } = await box.own(['await-health', 'token', 'cp1', '0', '0', words]);
  return { status, stderr: stderr.replace(/ \(waited \d+ s\)/, '') };
}

const ETCD = 'etcd response etcd https://etcd.test';
const responds = (body: string, status: number) => `printf '%s\\n%s' '${body}' ${status}`;

test.for([
  ['echo "curl: (7) Failed to connect" >&2; exit 7', 'no connection is possible'],
  [
    'echo "curl: (28) Operation timed out" >&2; exit 28',
    'no response in time; a member responds only if it has a quorum',
  ],
  ['echo "curl: (56) sslv3 alert bad certificate" >&2; exit 56', 'the client certificate was rejected'],
  [responds('{"code":14,"message":"etcdserver: \\"no\\" leader"}', 503), 'etcdserver: "no" leader'],
  [responds('[+]ping ok\n[-]etcd failed: reason withheld\n[-]shutdown failed', 500), 'not ready: etcd, shutdown'],
  [responds('', 502), 'status 502'],
] as const)('a failed request is described in words: %s', async ([curl, problem]) => {
  expect(await check(ETCD, curl)).toEqual({ status: 124, stderr: `etcd: ${problem}` });
});

test('the log of a failed component is reduced to its messages', async () => {
  const rejected =
    '{"level":"warn","ts":"1","msg":"rejected connection on peer endpoint","error":"tls: \\"nobody\\"","a":1}';
  const { stderr } = await check(ETCD, 'exit 7', [
    rejected,
    '{"level":"warn","msg":"rejected connection on client endpoint","error":"EOF"}',
    '{"level":"warn","msg":"slow disk","took":"2s"}',
    rejected,
    'E0110 01:00:00.109045   22071 run.go:72] "command failed" err="no such file"',
    ...Array(9).fill('{"level":"info","msg":"is starting a new election"}'),
  ]);
  expect(stderr.split('\n').slice(1)).toEqual([
    'last messages of etcd:',
    '  command failed: no such file',
    '  rejected connection on peer endpoint: tls: "nobody"',
    '  slow disk',
  ]);
});

const pod = (name: string, digest: string, state: string) => ({
  metadata: { name, namespace: 'kube-system', annotations: { 'bootstrap/manifest-digest': digest } },
  status: { containerStatuses: [{ name, state: { [state]: {} } }] },
});

test.for([
  ['runs the new pod', [pod('etcd-cp1', 'd2', 'running')], 0],
  ['has not started it', [pod('etcd-cp1', 'd2', 'waiting'), pod('web-cp1', 'd3', 'running')], 124],
  ['runs the old pod', [pod('etcd-cp1', 'd1', 'running'), pod('web-cp1', 'd2', 'running')], 124],
] as const)('an outdated mirror pod is judged by its kubelet, which %s', async ([, items, status]) => {
  const [mirror, list] = [pod('etcd-cp1', 'd1', 'running'), { items }].map((each) =>
    responds(JSON.stringify(each), 200),
  );
  const words = 'etcd mirror https://api.test/pods/etcd-cp1 d2 started https://kubelet.test/pods';
  expect(await check(words, `case $url in *kubelet*) ${list} ;; *) ${mirror} ;; esac`)).toMatchObject({ status });
});
