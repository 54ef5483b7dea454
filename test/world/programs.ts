import { execFileSync } from 'node:child_process';
import { mkdirSync, writeFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { build } from 'esbuild';
import { loadCatalogue } from '../../src/kubernetes/catalogue.ts';
import { COMPONENTS } from '../../src/kubernetes/component.ts';
import { KNOWN_MINORS } from '../../src/kubernetes/versions/version.ts';

export interface Programs {
  readonly machine: string;
  readonly component: string;
  readonly balancer: string;
  readonly writer: string;
  readonly watcher: string;
}

const ENTRIES = {
  machine: fileURLToPath(new URL('./machine/machine.ts', import.meta.url)),
  component: fileURLToPath(new URL('./component/component.ts', import.meta.url)),
  balancer: fileURLToPath(new URL('./outside/balancer.ts', import.meta.url)),
  writer: fileURLToPath(new URL('./outside/writer.ts', import.meta.url)),
  watcher: fileURLToPath(new URL('./outside/watcher.ts', import.meta.url)),
} as const;

const YAML = fileURLToPath(new URL('../../node_modules/yaml/browser/index.js', import.meta.url));

/** The optimizing compiler, and garbage collection in the background, cost more than they save in a process that lives for a minute. */
const V8_FLAGS = process.versions.node.startsWith('20.')
  ? '--no-opt --no-incremental-marking --no-parallel-scavenge --semi-space-growth-factor=16'
  : '--no-opt';

/**
 * Node's default curve doubles the cost of each of thousands of connections. Changing the flags before Node has loaded its modules would
 * invalidate their code cache.
 */
const SAVING_CPU = `require('node:tls').DEFAULT_ECDH_CURVE = 'X25519:P-256:P-384';
setImmediate(() => require('node:v8').setFlagsFromString('${V8_FLAGS}'));`;

/** Built once for all worlds in this process. */
let built: ReturnType<typeof bundles> | undefined;

const bundles = () =>
  build({
    entryPoints: ENTRIES,
    outdir: '.',
    write: false,
    bundle: true,
    format: 'cjs',
    platform: 'node',
    target: 'node26',
    outExtension: { '.js': '.cjs' },
    alias: { yaml: YAML },
    // for the module that finds recorded output next to itself
    define: { 'import.meta.url': JSON.stringify(new URL('../recorded/recorded.ts', import.meta.url).href) },
    banner: { js: SAVING_CPU },
    logLevel: 'warning',
  });

/** Writes the programs of the world to a directory. As plain JavaScript, they start in 40 ms, which matters for a dozen of them. */
export async function buildPrograms(folder: string): Promise<Programs> {
  built ??= bundles();
  mkdirSync(folder);
  for (const { path, contents } of (await built).outputFiles) writeFileSync(join(folder, basename(path)), contents);
  const at = (name: string) => join(folder, `${name}.cjs`);
  return {
    machine: at('machine'),
    component: at('component'),
    balancer: at('balancer'),
    writer: at('writer'),
    watcher: at('watcher'),
  };
}

/** Files shared by the fakes: the flags of each program, and a self-signed certificate. */
export async function sharedFiles(folder: string): Promise<void> {
  mkdirSync(folder);
  const minors = KNOWN_MINORS.map(async (minor) => {
    const catalogue = await loadCatalogue(minor);
    const names = COMPONENTS.map((component) => [component, catalogue.flags(component).map(({ name }) => name)]);
    return [minor, Object.fromEntries(names) as unknown] as const;
  });
  writeFileSync(join(folder, 'flags.json'), JSON.stringify(Object.fromEntries(await Promise.all(minors))));
  const subject = ['-subj', '/CN=localhost@1', '-addext', 'subjectAltName=DNS:localhost'];
  const key = [
    '-newkey',
    'ec',
    '-pkeyopt',
    'ec_paramgen_curve:P-256',
    '-nodes',
    '-keyout',
    join(folder, 'self-signed.key'),
  ];
  const args = ['req', '-x509', '-days', '1', ...subject, ...key, '-out', join(folder, 'self-signed.crt')];
  execFileSync('openssl', args, { stdio: 'ignore' });
}

/** Flags for etcd 3.6 that the installed etcd does not support, with their replacements. */
export function etcdFlags(): Readonly<Record<string, string | null>> {
  const help = execFileSync('etcd', ['--help'], { encoding: 'utf8', stdio: ['ignore', 'pipe', 'pipe'] });
  const wanted: Readonly<Record<string, string | null>> = {
    '--feature-gates': null,
    '--watch-progress-notify-interval': '--experimental-watch-progress-notify-interval',
  };
  return Object.fromEntries(
    Object.entries(wanted)
      .filter(([name]) => !help.includes(`  ${name} `))
      .map(([name, other]) => [name, other && help.includes(`  ${other} `) ? other : null]),
  );
}
