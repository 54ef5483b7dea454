import { appendFileSync, mkdirSync, readdirSync, readFileSync, rmSync, watch, writeFileSync } from 'node:fs';
import { join } from 'node:path';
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

async function answer(name: string): Promise<void> {
  const path = join(requests, name);
  const [program, ...words] = readFileSync(`${path}.arguments`, 'utf8').split('\n').slice(0, -1);
  rmSync(`${path}.asked`);
  const { status, out = '', error = '' } = await (program === 'crictl' ? crictl(runtime, words) : systemctl(words));
  writeFileSync(`${path}.error`, error && `${error}\n`);
  writeFileSync(`${path}.out`, out);
  // opened for reading too, so that it does not block if the caller was killed
  writeFileSync(`${path}.status`, `${status}\n`, { flag: 'w+' });
}

function look(): void {
  for (const file of readdirSync(requests)) if (file.endsWith('.asked')) void answer(file.slice(0, -'.asked'.length));
}
watch(requests, look);
// a request from before the start
look();

void Promise.all([systemd.boot(), startServices(settings)]).then(() =>
  writeFileSync(join(settings.state, 'booted'), ''),
);
