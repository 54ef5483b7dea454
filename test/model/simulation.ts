/** Runs the real commands against the simulated machines and API. Part of the model test: see README.md. */

import { X509Certificate } from 'node:crypto';
import fs from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import { Socket } from 'node:net';
import { vi } from 'vitest';
import * as io from '../../src/cli/io.ts';
import * as https from '../../src/clients/https-client.ts';
import { failureOf, ProbeError } from '../../src/clients/probe-error.ts';
import * as agents from '../../src/machines/open-agent.ts';
import * as transports from '../../src/machines/open-transport.ts';
import { generationsText } from '../../src/pki/records/generation.ts';
import { emptyPlan } from '../../src/rollout/plan/make-plan.ts';
import { findBlockers } from '../../src/rollout/survey.ts';
import { BootstrapError } from '../../src/util/errors.ts';
import * as tasks from '../../src/workflows/apply/run-tasks.ts';
import { bootstrapHere, type Ran } from '../support/cli.ts';
import { reports } from '../support/delivery.ts';
import { blocksIn, json, type Request, type Scratch, serveObject } from './api.ts';
import { type Backup, backUp, type Copy, entriesOf, restore } from './directories.ts';
import { Violation } from './invariants.ts';
import { agentOf, type Cluster, factsOf, installRevision, type Machine, PKI, timeOn } from './machines.ts';

// The program runs in this process. This file replaces its ends: SSH, HTTPS, and the tasks that roll the desired files out.

export interface Conditions {
  readonly stdin?: string;
  /** For `plan --before-copy`. */
  readonly reports?: ReadonlyMap<string, reports.NodeReport>;
  /** The command is killed before it renames or deletes a file for the nth time. */
  readonly killAt?: number | undefined;
  /** Called for each node that gets its files over SSH, with the function that installs them. False loses the connection. */
  readonly onNode?: (node: string, install: () => void) => boolean;
}

const KILLED = 137;

/** Runs a command in a copy, against these machines. */
export async function runCommand(
  cluster: Cluster,
  copy: Copy,
  args: readonly string[],
  conditions: Conditions,
): Promise<Ran> {
  let atKill: Backup | undefined;
  const spies = [
    vi.spyOn(io, 'readStdin').mockResolvedValue(Buffer.from(conditions.stdin ?? '')),
    vi.spyOn(reports, 'parseReports').mockResolvedValue(conditions.reports ?? new Map()),
    ...simulateSsh(cluster, conditions),
    ...simulateNetwork(cluster),
    ...beforeDiskChange(conditions.killAt, () => {
      atKill = backUp(copy, entriesOf(copy));
    }),
  ];
  syncBuiltinESMExports();

  const ran = await bootstrapHere(copy.dir, ...args).finally(() => {
    for (const spy of spies) spy.mockRestore();
    syncBuiltinESMExports();
  });
  if (ran.status === 70) throw new Violation('no internal error', ran.stderr);
  if (!atKill) return ran;

  // the command has run to its end, so take back all that it did after the kill
  restore(copy, { ...atKill, entries: entriesOf(copy) });
  return { status: KILLED, stdout: '', stderr: '' };
}

function beforeDiskChange(nth: number | undefined, act: () => void) {
  if (nth === undefined) return [];

  let changes = 0;
  return (['renameSync', 'rmSync'] as const).map((name) => {
    const original: (...args: never[]) => void = fs[name];
    return vi.spyOn(fs, name).mockImplementation((...args: unknown[]) => {
      if (!/\.bootstrap\.lock|\/logs\//.test(String(args[0])) && ++changes === nth) act();
      original(...(args as never[]));
    });
  });
}

function simulateSsh(cluster: Cluster, { onNode }: Conditions) {
  const { machines, api } = cluster;
  const machineOf = (node: string): Machine => machines.get(node) ?? new Map();

  const runTasks: typeof tasks.runTasks = async (_, { chosen }, __, { connections, rendered }) => {
    const { generations } = rendered.trust;
    const nodes = [...connections.controlPlane, ...connections.workers].filter(({ name }) => chosen.has(name));
    for (const node of nodes) {
      const facts = factsOf(node.name, machineOf(node.name), timeOn(cluster, node.name));
      const [blocker] = findBlockers(facts, node, Date.now());
      if (blocker) throw new BootstrapError('refused', blocker, { node: node.name });
    }

    for (const { agent } of connections.controlPlane) await agent.claim(generations);
    for (const { name, fileSet } of nodes)
      if (!onNode?.(name, () => installRevision(machineOf(name), fileSet)))
        throw new BootstrapError('unreachable', 'the connection was lost', { node: name });

    if (api) api.generations = generationsText(generations);
    return { plan: emptyPlan(''), revisions: new Map(), objects: [], approved: [], unreached: new Map() };
  };

  return [
    vi.spyOn(tasks, 'runTasks').mockImplementation(runTasks),
    vi
      .spyOn(agents, 'openAgent')
      .mockImplementation(({ node }) => agentOf(node, machineOf(node), timeOn(cluster, node)) as never),
    vi.spyOn(transports, 'openTransport').mockImplementation(({ name }) => ({
      node: name,
      target: name,
      connect: async () => {},
      close: async () => {},
      monitor: async () => {},
      forward: async (host, port) => ({ host, port }),
      run: (argv) => Promise.reject(new Error(`the model cannot run ${argv.slice(3).join(' ')}`)),
    })),
  ];
}

type Target = Parameters<typeof https.openHttp>[0];

function simulateNetwork(cluster: Cluster) {
  const scratch: Scratch = new Map();
  const openHttp = (target: Target) => ({
    what: target.what,
    request: async (request: Request) => respond(cluster, scratch, target, request),
    connect: () => new Socket(),
    close: () => {},
  });

  return [
    vi.spyOn(https, 'openHttp').mockImplementation(openHttp),
    // no other connection leaves the process
    vi.spyOn(Socket.prototype, 'connect').mockImplementation(function (this: Socket) {
      process.nextTick(() => this.destroy(socketError('ECONNREFUSED')));
      return Object.assign(this, { connecting: true });
    }),
  ];
}

const socketError = (code: string): Error => Object.assign(new Error(code), { code });

/** The API server of the first node: it checks certificates, and has the objects of `api.ts`. */
function respond(cluster: Cluster, scratch: Scratch, target: Target, request: Request): https.HttpAnswer {
  const { machines, api } = cluster;
  const [machine] = machines.values();
  const code = api && machine?.size ? handshakeError(machine, target) : 'ECONNREFUSED';
  if (code || !api) {
    const progress = { reach: target.reach, identity: undefined, ready: false, bytesRead: 0 };
    const { problem, seen } = failureOf(socketError(code ?? ''), progress);
    throw new ProbeError(target.what, problem, seen);
  }

  if (verifyError(target.tls?.client?.certificate ?? '', machine?.get(`${PKI}/ca-bundle.crt`) ?? ''))
    return json(401, { kind: 'Status', reason: 'Unauthorized', message: 'Unauthorized', code: 401 });
  if (/^\/(readyz|livez|healthz)/.test(request.path)) return { status: 200, text: 'ok' };
  return serveObject({ ...cluster, api }, scratch, request);
}

function handshakeError(machine: Machine, { reach, tls }: Target): string | undefined {
  if (!('port' in reach) || reach.port !== 6443) return 'ECONNREFUSED';
  return tls?.server && verifyError(machine.get(`${PKI}/apiserver.crt`) ?? '', tls.server.ca);
}

/** Every request is verified, and OpenSSL needs a millisecond for each certificate. */
const verified = new Map<string, number | undefined>();

/** OpenSSL's code, but for the simulated date. */
function verifyError(pem: string, bundle: string): string | undefined {
  const key = `${pem} ${bundle}`;
  if (!verified.has(key)) verified.set(key, endIfTrusted(pem, bundle));

  const end = verified.get(key);
  if (end === undefined) return 'UNABLE_TO_VERIFY_LEAF_SIGNATURE';
  return end < Date.now() ? 'CERT_HAS_EXPIRED' : undefined;
}

function endIfTrusted(pem: string, bundle: string): number | undefined {
  const [leaf] = blocksIn(pem).map((block) => new X509Certificate(block));
  const isTrusted = blocksIn(bundle).some((ca) => leaf?.verify(new X509Certificate(ca).publicKey));
  return leaf && isTrusted ? Date.parse(leaf.validTo) : undefined;
}
