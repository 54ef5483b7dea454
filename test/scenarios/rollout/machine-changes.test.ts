import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { FIREWALL_CMD } from '../../support/firewalld.ts';
import { needTool } from '../../support/tools.ts';
import { run, TIMEOUT_MS } from '../../world/commands.ts';
import { startWorld, type World } from '../../world/world.ts';

// @module-tag slow: 30 s
describe.runIf(needTool('etcd') && needTool('sshd') && needTool('openssl'))(
  'the machines of a running cluster',
  { timeout: TIMEOUT_MS },
  () => {
    let world: World;
    const ends: (() => Promise<void>)[] = [];
    const bootstrap = (status: number, ...args: readonly string[]) => run(world.dir, args, { status });
    const at = (path: string) => join(world.node('cp1').root, path);
    const install = (name: string, text: string) => {
      mkdirSync(at('/usr/bin'), { recursive: true });
      writeFileSync(at(`/usr/bin/${name}`), text, { mode: 0o755 });
    };
    const containerd = (version: string) => install('containerd', `#!/bin/sh\necho containerd x v${version}\n`);
    beforeAll(async () => {
      world = await startWorld({ nodes: 1, version: 'v1.34.3', whenOver: (stop) => ends.push(stop) });
      bootstrap(0, 'init');
      bootstrap(0, 'apply', '--yes');
    }, TIMEOUT_MS);
    afterAll(() => Promise.all(ends.map((end) => end())), TIMEOUT_MS);

    test('are checked for the last version of an upgrade before anything is changed', () => {
      const path = join(world.dir, 'cluster.yaml');
      const before = readFileSync(path, 'utf8');
      rmSync(at('/sys/fs/cgroup/cgroup.controllers'));
      expect(bootstrap(76, 'upgrade', '--to', '1.35', '--force', '--yes').stderr).toContain('cp1: it uses cgroup v1');
      const edited = before.replace('v1.34.3', 'v1.35.0');
      writeFileSync(path, edited);
      expect(bootstrap(76, 'apply', '--yes').stderr).toContain('cp1: it uses cgroup v1');
      expect(readFileSync(path, 'utf8')).toBe(edited);
      writeFileSync(path, before);

      writeFileSync(at('/sys/fs/cgroup/cgroup.controllers'), 'cpu memory\n');
      // supported with 1.35
      containerd('1.7.28');
      const unsupported = /cp1: containerd 1.7.28 is not supported with Kubernetes 1.36: .*aptRepository/;
      expect(bootstrap(76, 'upgrade', '--to', '1.36', '--yes').stderr).toMatch(unsupported);
      expect(readFileSync(path, 'utf8')).toBe(before);
      bootstrap(0, 'plan');

      containerd('1.6.20');
      expect(bootstrap(2, 'upgrade', '--to', 'v1.34.4', '--check').stderr).not.toContain('containerd');
      expect(bootstrap(2, 'upgrade', '--to', '1.35', '--check', '--force').stdout).toContain('is not supported');
    });

    test.runIf(needTool('apt-get'))('may have an unsupported containerd if the upgrade replaces it', () => {
      containerd('1.7.24');
      install('kubelet', '#!/bin/sh\necho Kubernetes v1.34.3\n');
      for (const dir of ['/etc/apt', '/var/lib/dpkg/info']) mkdirSync(at(dir), { recursive: true });
      const status = 'Package: containerd\nStatus: install ok installed\nVersion: 1.7.24\nArchitecture: all\n';
      writeFileSync(at('/var/lib/dpkg/status'), status);
      writeFileSync(at('/var/lib/dpkg/info/containerd.list'), '/usr/bin/containerd\n');
      world.clusterFile({ packages: { containerd: { aptRepository: 'https://127.0.0.1:1/linux' } } });
      const { stdout, stderr } = bootstrap(2, 'upgrade', '--to', '1.35', '--check');
      expect(stdout).toContain('containerd 1.7.24 → 2.3, if available');
      expect(stderr).not.toContain('is not supported');
    });

    test('get the rules that firewalld lacks, before the change that needs them', () => {
      containerd('2.2.0');
      install('firewall-cmd', FIREWALL_CMD);
      install('kubelet', '#!/bin/sh\necho Kubernetes v1.34.3\n');
      world.clusterFile({ packages: { openFirewalld: true } });
      expect(bootstrap(2, 'plan').stdout).toContain(`open ${world.ports('cp1').apiServer}/tcp`);
      expect(world.node('cp1').read('/rules')).toBeUndefined();
      bootstrap(0, 'apply', '--yes');
      bootstrap(0, 'plan');

      // the next boot would close it
      const rule = `permanent internal port=${world.ports('cp1').apiServer}/tcp\n`;
      writeFileSync(at('/rules'), readFileSync(at('/rules'), 'utf8').replace(rule, ''));
      world.clusterFile({ packages: { openFirewalld: true }, scheduler: { extraArgs: { v: '1' } } });
      bootstrap(76, 'apply', '--yes', '--gate', '/bin/false');
      expect(world.node('cp1').read('/rules')).toContain(rule);
    });
  },
);
