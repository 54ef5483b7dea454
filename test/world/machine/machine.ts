import {
  appendFileSync,
  closeSync,
  mkdirSync,
  openSync,
  readdirSync,
  readFileSync,
  rmSync,
  watch,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import { posixQuoted } from '../../../src/util/posix-quote.ts';
import { crictl } from './cri.ts';
import { createRuntime } from './runtime.ts';
import { startServices } from './services.ts';
import type { MachineSettings } from './settings.ts';
import { createSystemd } from './systemd.ts';

/** One node: its systemd, kubelet and containers, without its sshd. Usage: `machine SETTINGS-FILE`; exits when stdin is closed. */

const settings = JSON.parse(readFileSync(process.argv[2] ?? '', 'utf8')) as MachineSettings;
const requests = join(settings.state, 'requests');
mkdirSync(requests, { recursive: true });

const runtime = createRuntime(settings);
const systemd = createSystemd(settings, runtime);

// exits if the process of the test is gone
process.stdin.on('end', () => process.exit());
process.stdin.resume();
process.on('exit', () => runtime.killAll());

function systemctl(words: readonly string[]) {
  appendFileSync(join(settings.state, 'systemctl.log'), `${words.join(' ')}\n`);
  return systemd.systemctl(words);
}

/** A shell command in one line that prints this text. */
const printing = (text: string) => `printf %b ${posixQuoted(text.replaceAll('\\', '\\\\').replaceAll('\n', '\\n'))}`;

async function answer(name: string): Promise<void> {
  const path = join(requests, name);
  const [program, ...words] = readFileSync(`${path}.arguments`, 'utf8').split('\n').slice(0, -1);
  // opened for reading too, so that it does not block if the caller was killed
  const pipe = openSync(`${path}.response`, 'w+');
  for (const ending of ['asked', 'arguments', 'response']) rmSync(`${path}.${ending}`);

  const { status, out = '', error = '' } = await (program === 'crictl' ? crictl(runtime, words) : systemctl(words));
  writeFileSync(pipe, `${printing(out)}; ${printing(error && `${error}\n`)} >&2; exit ${status}\n`);
  closeSync(pipe);
}

function handleRequests(): void {
  for (const file of readdirSync(requests)) if (file.endsWith('.asked')) void answer(file.slice(0, -'.asked'.length));
}
watch(requests, handleRequests);
// a request from before the start
handleRequests();

void Promise.all([systemd.boot(), startServices(settings)]).then(() =>
  writeFileSync(join(settings.state, 'booted'), ''),
);
