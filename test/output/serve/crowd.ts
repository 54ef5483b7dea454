import { Agent, type RequestOptions, request } from 'node:https';
import { createSecureContext, type TLSSocket } from 'node:tls';
import { podsPath, tokenOf } from '../../support/serve-fixtures.ts';

/** The responses that many kubelets have received. */
interface CheckResult {
  /** Responses by status; `broken` if there was none. */
  readonly counts: Map<string, number>;
  /** Responses that a kubelet must never get. */
  readonly wrong: string[];
  /** Node → the generation of its last response. */
  readonly generations: Map<string, number>;
}

export interface Poller {
  readonly seen: CheckResult;
  /** Every node sends one request, several in parallel. */
  round(): Promise<void>;
  close(): void;
}

/** Simulates kubelets with one persistent connection each, like Go's client. */
export function crowd(nodes: readonly string[], port: number, ca: string, podsEach: number, atOnce = 64): Poller {
  const seen: CheckResult = { counts: new Map(), wrong: [], generations: new Map() };
  const secureContext = createSecureContext({ ca });
  const agents = new Map(nodes.map((node) => [node, new Agent({ keepAlive: true, maxSockets: 1, secureContext })]));
  const poll = async (node: string): Promise<void> => {
    const reply = await ask({
      port,
      path: podsPath(node),
      agent: agents.get(node),
      headers: { authorization: `Bearer ${tokenOf(node)}` },
    });
    const key = reply ? String(reply.status) : 'broken';
    seen.counts.set(key, (seen.counts.get(key) ?? 0) + 1);
    if (reply?.status !== 200) return;
    const problem = problemOf(node, reply.body, podsEach);
    if (typeof problem === 'string') seen.wrong.push(`${node}: ${problem}: ${reply.body.slice(0, 200)}`);
    else seen.generations.set(node, problem);
  };
  return {
    seen,
    async round() {
      const waiting = [...nodes];
      const work = async () => {
        for (let node = waiting.pop(); node !== undefined; node = waiting.pop()) await poll(node);
      };
      await Promise.all(Array.from({ length: atOnce }, work));
    },
    close: () => {
      for (const agent of agents.values()) agent.destroy();
    },
  };
}

/** The generation of a complete list for this node, or what is wrong with it. */
function problemOf(node: string, body: string, podsEach: number): string | number {
  let list: { kind?: string; items?: { metadata: { name: string; annotations: { generation: string } } }[] };
  try {
    list = JSON.parse(body);
  } catch {
    return 'no JSON';
  }
  const items = list.items ?? [];
  if (list.kind !== 'PodList' || items.length !== podsEach) return `${items.length} pods`;
  if (!items.every(({ metadata }) => metadata.name.startsWith(`${node}-`))) return "another node's";
  const generations = new Set(items.map(({ metadata }) => metadata.annotations.generation));
  return generations.size === 1 ? Number([...generations][0]) : 'parts of two';
}

/** Undefined without a complete response. */
export function ask(
  options: RequestOptions,
): Promise<{ readonly status: number; readonly body: string; readonly certificate: string } | undefined> {
  return new Promise((resolve) => {
    const asked = request({ host: '127.0.0.1', timeout: 10_000, ...options }, (response) => {
      const certificate = 'getPeerCertificate' in response.socket ? fingerprintOf(response.socket) : '';
      let body = '';
      response.setEncoding('utf8').on('data', (part) => {
        body += part;
      });
      response.on('end', () => resolve({ status: response.statusCode ?? 0, body, certificate }));
      response.on('error', () => resolve(undefined));
    });
    asked.on('timeout', () => asked.destroy());
    asked.on('error', () => resolve(undefined));
    asked.end();
  });
}

/** Cached, because reading a certificate takes longer than a request. */
const fingerprints = new WeakMap<object, string>();

function fingerprintOf(socket: object): string {
  const fingerprint = fingerprints.get(socket) ?? (socket as TLSSocket).getPeerCertificate().fingerprint256 ?? '';
  fingerprints.set(socket, fingerprint);
  return fingerprint;
}
