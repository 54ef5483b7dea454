import type { Format } from '../../src/output/user-data/formats/encode.ts';
import { PROVIDERS, type ProviderName } from '../../src/output/user-data/providers.ts';
import { BootstrapError } from '../../src/util/errors.ts';
import { clusterOf, file } from '../support/spec.ts';
import { realBundles, userDataFor } from '../support/user-data-machine.ts';

/** Key types of a cluster with three control-plane nodes. All secrets are in the user-data. */
const KEYS = [
  { title: 'RSA-2048', algorithm: 'RSA-2048', serviceAccount: 'RSA-2048' },
  { title: 'ECDSA, RSA service account', algorithm: 'ECDSA-P256', serviceAccount: 'RSA-2048' },
  { title: 'all ECDSA', algorithm: 'ECDSA-P256', serviceAccount: 'ECDSA-P256' },
] as const;
const FORMATS: readonly Format[] = ['cloud-config', 'ignition'];
const GOAL = 10 * 1024;

function specOf(algorithm: string, serviceAccount: string): string {
  return `
profiles: [ha]
kubernetesVersion: v1.36.2
controlPlaneEndpoint: api.example.com
pki: {algorithm: ${algorithm}, serviceAccountAlgorithm: ${serviceAccount}}
nodes:
  - {name: cp1, addresses: [10.0.0.11]}
  - {name: cp2, addresses: [10.0.0.12]}
  - {name: cp3, addresses: [10.0.0.13]}`;
}

/** Returns the size as the provider counts it, with `--compress auto`, also if it exceeds the limit. */
type Sizes = (provider: ProviderName, format: Format) => Promise<{ readonly bytes: number; readonly fits: boolean }>;

async function sizesOf(algorithm: string, serviceAccount: string): Promise<Sizes> {
  const spec = specOf(algorithm, serviceAccount);
  const cluster = clusterOf(file(spec));
  const [node] = cluster.controlPlaneNodes;
  const [fileSet] = await realBundles(spec);
  if (!node || !fileSet) throw new Error('the spec has no nodes');
  return async (provider, format) => {
    const wish = { provider, format, compress: 'auto', secrets: { kind: 'inline' }, own: [] } as const;
    try {
      const { document } = await userDataFor(cluster, node, fileSet, wish);
      return { bytes: document.counted, fits: true };
    } catch (error) {
      const bytes = /^cp1: (\d+) bytes/.exec(error instanceof BootstrapError ? error.message : '')?.[1];
      if (bytes === undefined) throw error;
      return { bytes: Number(bytes), fits: false };
    }
  };
}

const WIDTH = 17;

function line(first: string, limit: string, cells: readonly string[]): void {
  const shown = `  ${first.padEnd(14)}${limit.padStart(7)}${cells.map((cell) => cell.padStart(WIDTH)).join('')}`;
  console.log(shown.trimEnd());
}

/** Prints the size of a control-plane node's user-data, and its share of each provider's limit. */
export async function userDataSizes(): Promise<void> {
  const kinds = await Promise.all(KEYS.map(({ algorithm, serviceAccount }) => sizesOf(algorithm, serviceAccount)));
  console.log(
    '\nUser-data of one of three control-plane nodes: bytes as counted by the provider, and percentage of its limit',
  );
  console.log(`${' '.repeat(23)}${KEYS.map(({ title }) => title.padStart(WIDTH * FORMATS.length)).join('')}`);
  const head = KEYS.flatMap(() => FORMATS);
  line('provider', 'limit', head);
  for (const name of Object.keys(PROVIDERS) as ProviderName[]) {
    const { limit } = PROVIDERS[name];
    const sizes = await Promise.all(kinds.flatMap((size) => FORMATS.map((format) => size(name, format))));
    const cells = sizes.map(({ bytes, fits }) => {
      if (limit === undefined) return `${bytes}${' '.repeat(7)}`;
      return `${bytes}${`${Math.round((bytes / limit) * 100)} %`.padStart(6)}${fits ? ' ' : '!'}`;
    });
    line(name, limit === undefined ? '–' : String(limit), cells);
  }
  console.log('  ! = exceeds the limit');
  const { bytes = Number.NaN } = (await kinds.at(-1)?.('aws', 'cloud-config')) ?? {};
  console.log(`  all ECDSA, cloud-config, gzip: ${bytes} bytes  goal ≤ ${GOAL}: ${bytes <= GOAL ? 'met' : 'MISSED'}`);
}
