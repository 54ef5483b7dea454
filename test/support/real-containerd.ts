import { execFileSync, spawn, spawnSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { eventually } from '../world/world.ts';
import { pathOf } from './bucket.ts';

/** Starts the real containerd without the CRI, in a temporary directory. Needs root. */
export async function startContainerd() {
  const dir = mkdtempSync(join(tmpdir(), 'bootstrap-containerd-'));
  const [socket, config] = [join(dir, 'sock'), join(dir, 'config.toml')];
  const unused = ['grpc.v1.cri', 'cri.v1.images', 'cri.v1.runtime', 'internal.v1.opt', 'nri.v1.nri'].map(
    (name) => `io.containerd.${name}`,
  );
  writeFileSync(
    config,
    `version = 2\nroot = "${dir}/root"\nstate = "${dir}/state"\ndisabled_plugins = ${JSON.stringify(unused)}\n[grpc]\naddress = "${socket}"\n`,
  );
  const daemon = spawn('containerd', ['--config', config], { stdio: 'ignore' });
  const ctr = (...args: readonly string[]) =>
    String(execFileSync('ctr', ['-a', socket, '-n', 'k8s.io', ...args], { stdio: 'pipe' }));
  await eventually('containerd responds', () => spawnSync('ctr', ['-a', socket, 'version']).status === 0);
  return {
    ctr,
    /** A `ctr` for a node, which uses this containerd and no registry. */
    script: `#!/bin/sh\n[ "$2" != pull ] || exit 1\nexec ${pathOf('ctr')} -a '${socket}' "$@"\n`,
    /** Imports an image with these programs in /usr/local/bin. */
    addImage(name: string, programs: Readonly<Record<string, string>>): void {
      const folder = mkdtempSync(join(dir, 'image-'));
      const tar = (...args: readonly string[]) => execFileSync('tar', ['-cf', ...args], { cwd: folder });
      mkdirSync(join(folder, 'usr/local/bin'), { recursive: true });
      for (const [program, text] of Object.entries(programs))
        writeFileSync(join(folder, 'usr/local/bin', program), text, { mode: 0o755 });
      tar('layer.tar', 'usr');
      const layer = `sha256:${createHash('sha256')
        .update(readFileSync(join(folder, 'layer.tar')))
        .digest('hex')}`;
      const architecture = process.arch === 'x64' ? 'amd64' : process.arch;
      const about = {
        architecture,
        os: 'linux',
        config: { Cmd: ['true'] },
        rootfs: { type: 'layers', diff_ids: [layer] },
      };
      writeFileSync(join(folder, 'config.json'), JSON.stringify(about));
      writeFileSync(
        join(folder, 'manifest.json'),
        JSON.stringify([{ Config: 'config.json', RepoTags: [name], Layers: ['layer.tar'] }]),
      );
      tar('image.tar', 'manifest.json', 'config.json', 'layer.tar');
      ctr('images', 'import', join(folder, 'image.tar'));
    },
    async stop() {
      if (daemon.kill()) await once(daemon, 'exit');
      rmSync(dir, { recursive: true, force: true });
    },
  };
}
