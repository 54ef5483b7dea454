import { existsSync, readFileSync } from 'node:fs';
import { setTimeout as delay } from 'node:timers/promises';
import { parse } from 'yaml';
import { at, type Json, textAt } from '../json.ts';
import { apiOf, heartbeat, type KubeletApi, registerNode } from './kubelet-api.ts';
import type { Pair } from './kubelet-identity.ts';
import { requestCertificate } from './kubelet-renewal.ts';
import { serveKubelet } from './kubelet-server.ts';
import { manifestSource, type StaticPod } from './manifests.ts';
import { type Mirrored, mirrorPods } from './mirrors.ts';
import { podWorker } from './pod-worker.ts';
import type { Runtime } from './runtime.ts';
import { type MachineSettings, onNode } from './settings.ts';

const TICK_MS = 150;
/** Delay before the next attempt to connect to the API. */
const RETRY_MS = 500;
const CERTIFICATE_MS = 1000;
/** The kubelet exits after this time without a valid client certificate; the real one after 5 minutes (cmd/kubelet/app/server.go). */
const EXIT_AFTER_MS = 3000;

export interface Kubelet {
  stop(): void;
}

/** What the kubelet reports about its machine. */
function nodeInfoOf(settings: MachineSettings) {
  const path = '/proc/sys/kernel/random/boot_id';
  const own = onNode(settings, path);
  const bootID = readFileSync(existsSync(own) ? own : path, 'utf8').trim();
  return { kubeletVersion: settings.kubeletVersion, bootID };
}

/**
 * A fake kubelet: runs static pods from a directory and maintains their mirror pods and the Node in the API.
 * It renews its client certificate automatically, or exits if it has no valid one.
 * Not implemented: initial delays of probes, liveness probes (a pod is ready as soon as it responds, and is never killed for not
 * responding), images, resources, and pods from the API.
 * @param ended called if it exits on its own
 * @param flags the flags from systemd; without `--config` it has no static pods
 * @throws Error if the real one would exit immediately: an invalid configuration or kubeconfig
 */
export function startKubelet(
  settings: MachineSettings,
  runtime: Runtime,
  flags: ReadonlyMap<string, string>,
  log: (line: string) => void,
  ended: () => void,
): Kubelet {
  const node = (flags.get('hostname-override') ?? settings.name).toLowerCase();
  const config = readConfig(settings, flags.get('config'));
  const staticPodPath = textAt(config, 'staticPodPath');
  const source = staticPodPath
    ? manifestSource(
        onNode(settings, staticPodPath),
        staticPodPath,
        node,
        duration(config, 'fileCheckFrequency', 20),
        log,
      )
    : undefined;
  const api = apiOf(settings, flags.get('kubeconfig'));
  const sync = api && mirrorPods(api.client, node);
  const register = api && registerNode(api.client, node, flags, config, nodeInfoOf(settings));
  const beat = api && heartbeat(api.client, node);
  const workers = new Map<string, ReturnType<typeof podWorker>>();
  const started = `process_start_time_seconds ${Date.now() / 1000}\n`;
  const stopServing = serveKubelet(settings, config, log, async () => {
    // it asks the API whether a client has access (authorization.mode Webhook)
    await api?.client.request('/healthz');
    return `${started}${api?.requests() ?? ''}`;
  });
  let stopped = false;
  let telling = false;

  function tick(): ReadonlyMap<string, Mirrored> {
    const wanted = source?.poll() ?? new Map<string, StaticPod>();
    const mirrored = new Map<string, Mirrored>();
    for (const name of new Set([...wanted.keys(), ...runtime.list().map(({ pod }) => pod.name)])) {
      const worker = workers.get(name) ?? podWorker(settings, runtime, name, log);
      workers.set(name, worker);
      const mirror = worker.sync(wanted.get(name));
      if (mirror) mirrored.set(name, mirror);
    }
    return mirrored;
  }

  /** Pods are managed while the API is updated. */
  async function onEvent(mirrored: ReadonlyMap<string, Mirrored>): Promise<void> {
    telling = true;
    try {
      await register?.();
      await beat?.();
      // after a restart of its API server, `bootstrap` waits for the next renewal
      if (await sync?.(mirrored)) await beat?.(true);
    } catch (error) {
      log(`Unable to reach the API err="${String(error)}"`);
      await delay(RETRY_MS);
    }
    telling = false;
  }

  async function run(): Promise<void> {
    while (!stopped) {
      const mirrored = tick();
      if (!telling) void onEvent(mirrored);
      await delay(TICK_MS);
    }
  }

  const certificate =
    api && at(config, 'rotateCertificates') === true
      ? seeToCertificate(api, () => requestCertificate(api.client, settings, node), log, ended)
      : undefined;
  log(`Started kubelet node="${node}" staticPodPath="${staticPodPath}"`);
  void run();
  return {
    stop() {
      stopped = true;
      source?.stop();
      clearInterval(certificate);
      api?.client.reconnect();
      stopServing();
    },
  };
}

/**
 * Renews the client certificate in time. Without a valid one, it exits as soon as the server could issue a new one
 * (pkg/kubelet/certificate/transport.go).
 */
function seeToCertificate(
  { client, identity }: KubeletApi,
  renew: () => Promise<Pair>,
  log: (line: string) => void,
  ended: () => void,
) {
  let lastValid = Date.now();
  let isBusy = false;
  async function syncOnce(): Promise<void> {
    if (identity.current()) {
      lastValid = Date.now();
      if (!identity.isDue()) return;
      identity.update(await renew());
      log('Certificate rotation detected, shutting down client connections to start using new credentials');
      client.reconnect();
    } else if (Date.now() - lastValid > EXIT_AFTER_MS) {
      await client.request('/healthz');
      log('No valid client certificate is found and the server is responsive, exiting.');
      ended();
    }
  }
  return setInterval(() => {
    if (isBusy) return;
    isBusy = true;
    void syncOnce()
      .catch((error: unknown) => log(`Failed while requesting a signed certificate err="${String(error)}"`))
      .then(() => {
        isBusy = false;
      });
  }, CERTIFICATE_MS);
}

function readConfig(settings: MachineSettings, path: string | undefined): Json {
  if (path === undefined) return {};
  try {
    return parse(readFileSync(onNode(settings, path), 'utf8')) as Json;
  } catch (error) {
    const reason = String(error).replaceAll(settings.root, '');
    throw new Error(`command failed err="failed to load kubelet config file, path: ${path}, error: ${reason}"`);
  }
}

function duration(config: Json, field: string, standard: number): number {
  const [, count = '', unit = ''] = /^(\d+)(ms|s|m)$/.exec(textAt(config, field)) ?? [];
  return count ? Number(count) * ({ ms: 1, s: 1000, m: 60_000 }[unit] ?? 1) : standard * 1000;
}
