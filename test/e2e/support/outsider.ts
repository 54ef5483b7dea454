import { admin, inHost } from './rig.ts';
import { until } from './until.ts';

/** Runs a Python program somewhere on the rig, and returns its output. */
type Sender = (program: string) => Promise<string>;

/** The administrator's machine, which is not a node. It sends from this one of its addresses. */
export const outsider =
  (address: string): Sender =>
  (program) =>
    admin('python3', '-c', `source = '${address}'\n${program}`);

export const fromHost =
  (host: string): Sender =>
  (program) =>
    inHost(host, `python3 - <<'END'\nsource = ''\n${program}\nEND`);

/** A pod on this host, whose only process has this command line. */
export const fromPod =
  (host: string, command: string): Sender =>
  (program) =>
    inHost(host, `nsenter -n -t "$(pgrep -of '^${command}')" python3 - <<'END'\nsource = ''\n${program}\nEND`);

/** The TCP ports at this address that accept a connection. */
export async function openPorts(send: Sender, address: string, ports: readonly number[]): Promise<readonly number[]> {
  const output = await send(`
import socket
for port in ${JSON.stringify(ports)}:
    try: socket.create_connection(('${address}', port), 2, (source, 0) if source else None); print(port)
    except OSError: pass`);
  return output.split('\n').filter(Boolean).map(Number);
}

const MARK = '/run/through-vxlan';

/** Whether a packet that is sent to flannel's port of a node gets into the pod network. It claims to come from a pod. */
async function passesVxlan(send: Sender, host: string, address: string): Promise<boolean> {
  const [device] = JSON.parse(await inHost(host, 'ip -j -4 addr show flannel.1'));
  const [link] = JSON.parse(await inHost(host, 'ip -j link show flannel.1'));
  const routes = JSON.parse(await inHost(host, 'ip -j route show dev flannel.1'));

  const received = fromHost(host)(`
import socket
listener = socket.socket(type=socket.SOCK_DGRAM)
listener.bind(('', 9999))
listener.settimeout(5)
open('${MARK}', 'w')
try: print(listener.recv(99).decode())
except OSError: pass`);
  await until('the listener runs', () => inHost(host, `rm ${MARK} && echo yes`), 20);

  await send(`
import socket, struct, time
udp = struct.pack('!4H', 9999, 9999, 13, 0) + b'hello'
addresses = socket.inet_aton('${routes[0].gateway}') + socket.inet_aton('${device.addr_info[0].local}')
header = lambda checksum: struct.pack('!5H', 0x4500, 33, 0, 0, 0x4011) + struct.pack('!H', checksum) + addresses
ip = header(0xffff - sum(struct.unpack('!10H', header(0))) % 0xffff)
frame = bytes.fromhex('${link.address.replaceAll(':', '')}' + '020000000001' + '0800') + ip + udp
sender = socket.socket(type=socket.SOCK_DGRAM)
sender.bind((source, 0))
for _ in range(3):
    sender.sendto(bytes.fromhex('0800000000000100') + frame, ('${address}', 8472))
    time.sleep(0.2)`);
  return (await received).includes('hello');
}

/** What a sender reaches on a node: `2379`, `vxlan`. */
export async function reached(send: Sender, host: string, address: string): Promise<readonly (number | 'vxlan')[]> {
  const [ports, vxlan] = await Promise.all([
    openPorts(send, address, [2379, 2380, 6443, 10250]),
    passesVxlan(send, host, address),
  ]);
  return vxlan ? [...ports, 'vxlan'] : ports;
}

export const EVERYTHING = [2379, 2380, 6443, 10250, 'vxlan'];
