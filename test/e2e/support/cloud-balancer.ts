import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { NODE_ADDRESSES } from './cluster.ts';
import { CLUSTER, HOME, RIG } from './places.ts';
import { startRig, tryRig } from './rig.ts';
import { until } from './until.ts';

const [ADDRESS, PORT] = ['10.99.0.10', 7443];

export const BALANCER = `${ADDRESS}:${PORT}`;

const config = (seconds: number, more: object) => `defaults
    mode tcp
    timeout connect 5s
    timeout check 5s
    timeout client 1h
    timeout server 1h
    retries 0
listen kube-apiserver
    bind ${ADDRESS}:${PORT}
    option httpchk GET /readyz
    http-check expect status 200
    default-server check check-ssl verify none inter ${seconds}s fall 2 rise 2
${Object.entries({ ...NODE_ADDRESSES, ...more })
  .map(([name, address]) => `    server ${name} ${address}:6443\n`)
  .join('')}`;

/**
 * Starts a load balancer like those of clouds: it checks `/readyz` every few seconds, stops using a server after two failed checks, and does
 * not retry connections. It uses the HAProxy of the rig's hosts.
 * @param more addresses of future nodes by name
 * @returns a kubeconfig that connects through it
 */
export async function cloudBalancer(
  seconds = 10,
  more: object = {},
): Promise<{ readonly kubeconfig: string; stop(): void }> {
  const dir = join(HOME, 'cloud-balancer');
  mkdirSync(dir, { recursive: true, mode: 0o700 });
  writeFileSync(join(dir, 'haproxy.cfg'), config(seconds, more));
  const kubeconfig = join(dir, 'admin.conf');
  const through = readFileSync(join(CLUSTER, 'admin.conf'), 'utf8').replace(
    /server: \S+/,
    `server: https://${ADDRESS}:${PORT}`,
  );
  writeFileSync(kubeconfig, through, { mode: 0o600 });
  const start = 'mount --bind "$1" "$2/mnt" && exec chroot "$2" /usr/sbin/haproxy -db -f /mnt/haproxy.cfg';
  const child = startRig(['admin', 'sh', '-c', start, 'sh', dir, join(RIG, 'rootfs-base')]);
  await until('the load balancer connects to the API', async () => {
    if (child.exitCode !== null) throw new Error(`haproxy: status ${child.exitCode}`);
    // one connection for each server, because future nodes get connections until their first check has failed
    for (const _ of Object.keys({ ...NODE_ADDRESSES, ...more }))
      if ((await tryRig('admin', 'curl', '-skf', '-m2', `https://${BALANCER}/readyz`)).status !== 0) return undefined;
    return true;
  });
  return { kubeconfig, stop: () => void child.kill() };
}
