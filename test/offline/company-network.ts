import { type ChildProcess, spawn, spawnSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { connect } from 'node:http2';
import { createConnection } from 'node:net';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { gzipSync } from 'node:zlib';
import { expect, onTestFinished } from 'vitest';
import { parse } from 'yaml';
import { packFiles } from '../../src/util/tar.ts';
import { BOOTSTRAP } from '../support/cli.ts';
import { LOGIN, makeRegistryCertificates, registryCommand } from '../support/registry.ts';
import { leftOut, needTool } from '../support/tools.ts';

const HOSTS = ['registry.k8s.io', 'quay.io', 'registry-1.docker.io', 'harbor.test', 'apps.test'];
const PATIENT = { timeout: 120_000, interval: 200 };

/** Whether these tests can run: they need the real programs, and root's permission for their own namespaces. */
export function canHaveNetwork(): boolean {
  if (!(['containerd', 'docker-registry', 'skopeo', 'openssl', 'unshare', 'ip'] as const).every(needTool)) return false;
  const can = spawnSync('unshare', ['--net', '--mount', 'true']).status === 0;
  if (!can) leftOut('run as root to test registries with the real containerd');
  return can;
}

/** A network and mount namespace in which the names of public registries lead to loopback. It ends with the test. */
export async function startNetwork() {
  const dir = mkdtempSync(join(tmpdir(), 'bootstrap-network-'));
  const write = (path: string, content: string | Buffer, mode = 0o644) => {
    mkdirSync(dirname(join(dir, path)), { recursive: true });
    writeFileSync(join(dir, path), content, { mode });
  };
  makeRegistryCertificates(dir, HOSTS.map((host) => `DNS:${host}`).join());
  write('hosts', `127.0.0.1 localhost ${HOSTS.join(' ')}\n`);
  write('.config/containers/policy.json', '{"default": [{"type": "insecureAcceptAnything"}]}');
  write(
    'root/etc/containerd/config.toml',
    'version = 2\n[plugins."io.containerd.internal.v1.opt"]\npath = "/var/lib/opt"\n',
  );
  // its own /etc, /run and /var/lib keep containerd from changing this machine
  const setUp = `ip link set lo up; mkdir up; mount -t tmpfs none up; mkdir up/etc up/work
    mount -t overlay none -o lowerdir=/etc,upperdir=up/etc,workdir=up/work /etc; mkdir -p /etc/containerd
    mount --bind hosts /etc/hosts; mount --bind root/etc/containerd /etc/containerd
    mount -t tmpfs none /run; mount -t tmpfs none /var/lib; echo ready; read -r end`;
  const holder = spawn('unshare', ['--net', '--mount', 'sh', '-ec', setUp], {
    cwd: dir,
    stdio: ['pipe', 'pipe', 'inherit'],
  });
  const children: ChildProcess[] = [holder];
  const stop = async (child: ChildProcess) => {
    if (child.kill('SIGKILL')) await once(child, 'exit');
  };
  onTestFinished(async () => {
    await Promise.all(children.map(stop));
    rmSync(dir, { recursive: true, force: true });
  });
  await once(holder.stdout, 'data');

  const env = { PATH: `${process.env['PATH']}:/usr/sbin`, HOME: dir, XDG_RUNTIME_DIR: dir };
  const inside = (command: readonly string[]) => ['-t', String(holder.pid), '-n', '-m', '-w', ...command];
  /** Runs a program of the administrator, who trusts the private CA. */
  const run = (command: readonly string[], input = '') =>
    spawnSync('nsenter', inside(command), {
      env: { ...env, SSL_CERT_FILE: join(dir, 'ca.crt') },
      encoding: 'utf8',
      input,
    });
  const must = (command: readonly string[], input = '') => {
    const ran = run(command, input);
    expect(ran.status, ran.stderr).toBe(0);
    return ran;
  };
  const start = (command: readonly string[], more = {}) => {
    const child = spawn('nsenter', inside(command), { env: { ...env, ...more }, stdio: ['pipe', 'pipe', 'pipe'] });
    const started = { log: '', stop: () => stop(child) };
    child.stderr.on('data', (data) => (started.log += data));
    children.push(child);
    return started;
  };
  const bootstrap = (...args: readonly string[]) => [process.execPath, BOOTSTRAP, ...args, '--dir', 'cluster'];
  const socket = join(dir, 'containerd.sock');
  const listens = (port: number) =>
    expect.poll(() => run(['bash', '-c', `: </dev/tcp/127.0.0.1/${port}`]).status, PATIENT).toBe(0);

  return {
    ...{ dir, write, run, must, bootstrap },
    read: (path: string) => readFileSync(join(dir, path), 'utf8'),
    async startRegistry(port: number, options = {}) {
      const registry = start(registryCommand(dir, { name: `at-${port}`, address: `127.0.0.1:${port}`, ...options }));
      await listens(port);
      return registry;
    },
    /** Starts test/support/harbor.ts. */
    async startHarbor(port: number) {
      const program = [process.execPath, join(import.meta.dirname, '../support/harbor.ts')];
      start([...program, dir, String(port), `${LOGIN.user}:${LOGIN.password}`]);
      await listens(port);
    },
    /** Pushes an image for amd64 with one empty file. */
    async push(...images: readonly string[]) {
      await writeImage(write);
      const options = ['--dest-tls-verify=false', '--dest-creds', `${LOGIN.user}:${LOGIN.password}`];
      for (const image of images) must(['skopeo', 'copy', '-q', ...options, 'oci:image', `docker://${image}`]);
    },
    /**
     * Pushes an index for amd64 and arm64, whose images differ for each `build`.
     * @returns its digest, and the ID of its image for amd64
     */
    async pushIndex(build: string, ...images: readonly string[]) {
      const written = await writeImage(write, build);
      for (const image of images) must(['skopeo', 'copy', '-q', '--all', 'oci:image', `docker://${image}`]);
      return written;
    },
    socket,
    /** Runs the first-boot script of cp1 below `root`, then containerd as its systemd unit would. @returns containerd */
    async bootNode(trustsCa: boolean) {
      const unit = `[Service]\\nExecStart=containerd \\\\\\n  -a ${socket}\\n`;
      write(
        'root/usr/bin/systemctl',
        `#!/bin/sh\ncase $* in cat*) printf '%b' '${unit}' ;; *is-active*) exit 3 ;; esac\n`,
        0o755,
      );
      rmSync(join(dir, 'root/usr/bin/containerd'), { force: true });
      rmSync(join(dir, 'root/var/lib'), { recursive: true, force: true });
      symlinkSync(must(['sh', '-c', 'command -v containerd']).stdout.trim(), join(dir, 'root/usr/bin/containerd'));
      const { write_files: files } = parse(must(bootstrap('user-data', '--compress', 'none', '--out', '-')).stdout);
      for (const { path, content, encoding = '' } of files)
        write(`root${path}`, Buffer.from(content, encoding.includes('64') ? 'base64' : 'utf8'));
      must(['env', `BOOTSTRAP_NODE_ROOT=${dir}/root`, 'sh', 'root/etc/bootstrap/install.sh']);
      const command = `[ ! -f /etc/containerd/bootstrap/start.sh ] || exec sh /etc/containerd/bootstrap/start.sh; exec containerd -a ${socket}`;
      const more = { PATH: `${dir}/root/usr/bin:${env.PATH}`, ...(trustsCa && { SSL_CERT_FILE: join(dir, 'ca.crt') }) };
      const containerd = start(['sh', '-c', command], more);
      await expect.poll(() => containerd.log, PATIENT).toContain('Start streaming server');
      await expect.poll(() => pullImage(socket, 'localhost:1/none:1').catch(String), PATIENT).toContain('localhost:1');
      return containerd;
    },
    pull: (image: string) => pullImage(socket, image),
    /** The ID of the image that the kubelet finds for this reference, without a pull. */
    idOf: async (image: string) =>
      /sha256:\w{64}/.exec((await callImageService(socket, 'ImageStatus', image)).response)?.[0],
  };
}

/** @param build if set, the image is an index for two architectures, and contains this text */
async function writeImage(write: (path: string, content: string | Buffer) => void, build?: string) {
  const digestOf = (content: Buffer) => `sha256:${createHash('sha256').update(content).digest('hex')}`;
  const blob = (type: string, content: Buffer) => {
    write(`image/blobs/${digestOf(content).replace(':', '/')}`, content);
    return { mediaType: `application/vnd.oci.image.${type}`, digest: digestOf(content), size: content.length };
  };
  const json = (value: object) => Buffer.from(JSON.stringify(value));
  const document = (type: string, fields: object) =>
    blob(type, json({ schemaVersion: 2, mediaType: `application/vnd.oci.image.${type}`, ...fields }));

  const tar = await packFiles([{ path: 'build', content: Buffer.from(build ?? '') }]);
  const imageFor = (architecture: string) => {
    const platform = { architecture, os: 'linux' };
    const config = blob('config.v1+json', json({ ...platform, rootfs: { type: 'layers', diff_ids: [digestOf(tar)] } }));
    const layers = [blob('layer.v1.tar+gzip', gzipSync(tar))];
    return { id: config.digest, manifest: { ...document('manifest.v1+json', { config, layers }), platform } };
  };

  const { id, manifest } = imageFor('amd64');
  const root = build ? document('index.v1+json', { manifests: [manifest, imageFor('arm64').manifest] }) : manifest;
  write('image/index.json', json({ schemaVersion: 2, manifests: [root] }));
  write('image/oci-layout', '{"imageLayoutVersion": "1.0.0"}');
  return { digest: root.digest, id };
}

/** @returns the error; '' on success */
const pullImage = async (socket: string, image: string) => (await callImageService(socket, 'PullImage', image)).error;

/** A call of the kubelet (cri-api), whose request has only the name of an image. That must be shorter than 126 bytes. */
async function callImageService(
  socket: string,
  method: string,
  image: string,
): Promise<{ error: string; response: string }> {
  const session = connect('http://localhost', { createConnection: () => createConnection(socket) });
  const field = (content: Buffer) => Buffer.concat([Buffer.from([0x0a, content.length]), content]);
  const message = field(field(Buffer.from(image)));
  try {
    return await new Promise((resolve, reject) => {
      session.on('error', reject);
      const call = session.request({
        ':method': 'POST',
        ':path': `/runtime.v1.ImageService/${method}`,
        'content-type': 'application/grpc',
        te: 'trailers',
      });
      let response = '';
      let error = '';
      const end = (headers: Readonly<Record<string, unknown>>) => {
        if ('grpc-status' in headers) error = decodeURIComponent(String(headers['grpc-message'] ?? ''));
      };
      call.on('response', end).on('trailers', end).on('error', reject);
      call.on('data', (data) => (response += data)).on('close', () => resolve({ error, response }));
      call.end(Buffer.concat([Buffer.from([0, 0, 0, 0, message.length]), message]));
    });
  } finally {
    session.destroy();
  }
}
