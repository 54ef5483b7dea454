import { execFileSync, spawn, spawnSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { eventually } from '../world/world.ts';
import { pathOf } from './bucket.ts';

/** The etcd image adds 5 layers to the 12 of distroless. Nodes must work with 40. */
const [BASE_LAYERS, LAYERS] = [12, 40];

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
    /** Imports an image with a layer for each of these programs in /usr/local/bin, between those of a base and of later steps. */
    addImage(name: string, programs: Readonly<Record<string, string>>): void {
      const folder = mkdtempSync(join(dir, 'image-'));
      const tar = (...args: readonly string[]) => execFileSync('tar', ['-cf', ...args], { cwd: folder });
      mkdirSync(join(folder, 'usr/local/bin'), { recursive: true });
      const files = Array.from({ length: LAYERS }, (_, i): readonly [string, string] => [`usr/step-${i}`, '']);
      const own = Object.entries(programs).map(([program, text]) => [`usr/local/bin/${program}`, text] as const);
      files.splice(BASE_LAYERS, own.length, ...own);
      const layers = files.map(([path, text], i) => {
        writeFileSync(join(folder, path), text, { mode: 0o755 });
        tar(`${i}.tar`, path);
        return `${i}.tar`;
      });
      const digestOf = (layer: string) =>
        `sha256:${createHash('sha256')
          .update(readFileSync(join(folder, layer)))
          .digest('hex')}`;
      const architecture = process.arch === 'x64' ? 'amd64' : process.arch;
      const about = {
        architecture,
        os: 'linux',
        config: { Cmd: ['true'] },
        rootfs: { type: 'layers', diff_ids: layers.map(digestOf) },
      };
      writeFileSync(join(folder, 'config.json'), JSON.stringify(about));
      writeFileSync(
        join(folder, 'manifest.json'),
        JSON.stringify([{ Config: 'config.json', RepoTags: [name], Layers: layers }]),
      );
      tar('image.tar', 'manifest.json', 'config.json', ...layers);
      ctr('images', 'import', join(folder, 'image.tar'));
    },
    async stop() {
      if (daemon.kill()) await once(daemon, 'exit');
      rmSync(dir, { recursive: true, force: true });
    },
  };
}
