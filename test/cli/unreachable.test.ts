import { describe, expect, test } from 'vitest';
import { bootstrap, emptyDir } from '../support/cli.ts';
import { needTool } from '../support/tools.ts';
import { freePorts } from '../world/ports.ts';

describe.runIf(needTool('ssh'))('commands that read a cluster', { timeout: 120_000 }, () => {
  test('exit with status 69, and report no empty or good result, if its only node is unreachable', async () => {
    const [dir, [port]] = [emptyDir(), await freePorts(1)];
    const settings = [
      `spec.nodes[0].ssh={host: 127.0.0.1, port: ${port}}`,
      'spec.etcd.backup={}',
      `spec.apiServer.extraArgs={bind-address: 127.0.0.1, secure-port: ${port}}`,
    ];
    const init = [
      'init',
      '--profile',
      'single',
      '--node',
      'cp1=192.0.2.11',
      ...settings.flatMap((each) => ['--set', each]),
    ];
    expect(bootstrap(dir, ...init)).toMatchObject({ status: 0 });
    for (const [command, stdout] of [
      ['history', /^$/],
      ['nodes list', /^cp1 .* unknown$/m],
      ['certs check --live', /^no node could be checked/],
      ['certs check --live -o json', /"ok": false/],
      ['etcd snapshots', /in the places that could be read/],
      ['etcd members', /^$/],
      ['etcd alarms', /^$/],
      ['token list', /^$/],
      ['nodes drain cp1', /^$/],
    ] as const)
      expect(bootstrap(dir, ...command.split(' ')), command).toMatchObject({
        status: 69,
        stdout: expect.stringMatching(stdout),
      });

    const status = bootstrap(dir, 'status');
    expect([status.status, status.stdout.match(/\bcp1\b/g)]).toEqual([2, ['cp1']]);
    expect(status.stderr).toContain('Nothing was applied from this directory yet');
    expect(bootstrap(dir, 'user-data').status).toBe(0);
    expect(bootstrap(dir, 'status').stderr).not.toContain('Nothing was applied');
  });
});
