import { execFileSync, spawnSync } from 'node:child_process';
import {
  chmodSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readlinkSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import * as fc from 'fast-check';
import { afterAll, describe, expect, it } from 'vitest';
import { parse } from 'yaml';
import { emitUnit, parseUnit } from '../../src/render/machine/systemd-unit.ts';
import { readSystemdWord, systemdWord } from '../../src/render/machine/systemd-word.ts';
import { renderCluster } from '../../src/render/render.ts';
import { builtinTemplates } from '../../src/render/template/builtin.ts';
import type { Template } from '../../src/render/template/template.ts';
import { withUserTemplates } from '../../src/render/template/user.ts';
import { clusterOf, contextFor, fakePki, fileOf, render, specOf, textOf } from '../support/render-fixtures.ts';
import { needTool } from '../support/tools.ts';

const CONFIG = '/var/lib/kubelet/config.yaml';
const DROP_IN = '/etc/systemd/system/kubelet.service.d/20-bootstrap.conf';
const UNIT = '/etc/systemd/system/kubelet.service';

const node = (more: object) => specOf(1, { nodes: [{ name: 'cp1', addresses: ['10.0.0.11'], ...more }] });
const command = (text: string) =>
  text
    .split('\n')
    .filter((line) => line.startsWith('    --'))
    .map((line) => line.trim().replace(/ \\$/, ''));

describe("the kubelet's drop-in", () => {
  it('resets ExecStart and starts the kubelet with the required flags, one per line', async () => {
    expect(textOf(await render(specOf(1)), DROP_IN)).toMatch(/^# Made by bootstrap; .*\n\[Unit\]\n/);
    expect(textOf(await render(specOf(1)), DROP_IN)).toContain(`
ExecStart=
ExecStart=/usr/bin/kubelet \\
    --config=/var/lib/kubelet/config.yaml \\
    --hostname-override=cp1 \\
    --kubeconfig=/etc/kubernetes/kubelet.conf \\
    --node-ip=10.0.0.11
`);
  });

  it('sets kernel parameters only if protectKernelDefaults is enabled', async () => {
    const text = async (isProtected: boolean) =>
      textOf(await render(specOf(1, { kubelet: { config: { protectKernelDefaults: isProtected } } })), DROP_IN);
    expect(await text(true)).toMatch(/^ExecStartPre=-\/bin\/sh -c "cd \/proc\/sys; echo 1 >vm\/overcommit_memory; /m);
    expect(await text(false)).not.toContain('/proc/sys');
  });

  it('passes both addresses of a dual-stack node in --node-ip', async () => {
    expect(command(textOf(await render(node({ addresses: ['10.0.0.11', 'fd00:0::11'] })), DROP_IN))).toContain(
      '--node-ip=10.0.0.11,fd00::11',
    );
  });

  it('registers the node under its node name, whatever its host name is, unless the user overrides the flag', async () => {
    const hostnameFlags = async (more: object) =>
      command(textOf(await render(node(more)), DROP_IN)).filter((word) => word.startsWith('--hostname-override'));
    expect(await hostnameFlags({})).toEqual(['--hostname-override=cp1']);
    expect(await hostnameFlags({ hostname: 'machine-7.example.com' })).toEqual(['--hostname-override=cp1']);
    const withFlag = (value: string | null) =>
      hostnameFlags({ kubelet: { extraArgs: { 'hostname-override': value } } });
    expect(await withFlag('CP1')).toEqual(['--hostname-override=CP1']);
    expect(await withFlag(null)).toEqual([]);
  });

  it('sets the labels that a kubelet may set, and leaves the others to an administrator', async () => {
    const labels = {
      'example.com/rack': 'r1',
      'topology.kubernetes.io/zone': 'a',
      'node-role.kubernetes.io/control-plane': '',
      'x.node.kubernetes.io/y': 'z',
      'node-restriction.kubernetes.io/a': 'b',
      'foo.k8s.io/a': 'b',
    };
    const flag = command(textOf(await render(node({ labels })), DROP_IN)).find((word) =>
      word.startsWith('--node-labels='),
    );
    expect(flag).toBe('--node-labels=example.com/rack=r1,topology.kubernetes.io/zone=a,x.node.kubernetes.io/y=z');
  });

  it('applies extraArgs by the same rules as the manifests', async () => {
    const output = await render(specOf(1, { kubelet: { extraArgs: { v: 2, 'node-ip': '10.0.0.99' } } }));
    expect(command(textOf(output, DROP_IN)).slice(-2)).toEqual(['--v=2', '--node-ip=10.0.0.99']);
    expect(command(textOf(output, DROP_IN)).filter((word) => word.startsWith('--node-ip'))).toHaveLength(1);
  });

  it('is accompanied by the kubelet unit only if installUnit is set', async () => {
    const without = await render(specOf(1));
    expect(without.fileSets[0]?.files.some(({ path }) => path === UNIT)).toBe(false);
    expect(fileOf(await render(specOf(1, { kubelet: { installUnit: true } })), UNIT)).toMatchObject({
      mode: 0o644,
      effect: { kind: 'kubelet-unit' },
    });
  });
});

describe("the kubelet's configuration", () => {
  it("merges the user's fields into kubeadm's defaults, and removes fields that are set to null", async () => {
    const config = parse(
      textOf(
        await render(
          specOf(1, {
            kubelet: { config: { maxPods: 50, healthzPort: null, authentication: { webhook: { cacheTTL: '1m0s' } } } },
            nodes: [{ name: 'cp1', addresses: ['fd00::1'] }],
            networking: { serviceSubnet: 'fd00:96::/112' },
          }),
        ),
        CONFIG,
      ),
    ) as object;
    expect(config).toMatchObject({
      clusterDNS: ['fd00:96::a'],
      maxPods: 50,
      authentication: {
        anonymous: { enabled: false },
        webhook: { cacheTTL: '1m0s', enabled: true },
        x509: { clientCAFile: '/etc/kubernetes/pki/ca-bundle.crt' },
      },
    });
    expect(config).not.toHaveProperty('healthzPort');
  });

  it('is only readable for root, and secret if it contains headers', async () => {
    expect(fileOf(await render(specOf(1)), CONFIG)).toMatchObject({
      mode: 0o600,
      sensitive: false,
      effect: { kind: 'kubelet' },
    });
    const config = { staticPodURL: 'https://x/y', staticPodURLHeader: { Authorization: ['Bearer x'] } };
    expect(fileOf(await render(specOf(1, { kubelet: { config } })), CONFIG).sensitive).toBe(true);
  });
});

/** An argument of a process may hold anything but NUL. */
const argument = fc
  .oneof(
    fc.string({ unit: 'binary' }),
    fc.string({
      unit: fc.constantFrom('%', '$', '"', '\\', "'", ' ', '\n', '\t', ';', '#', '{', '}', 'n', 'x', '0', 'é'),
    }),
  )
  .map((s) => `--flag=${s.replace(/[\0\p{Surrogate}]/gu, '')}`);

/** What the link for pods leads to after the kubelet's start on a machine with these files; an array is a link. */
async function resolverOn(files: Readonly<Record<string, string | readonly [string]>>): Promise<string> {
  const root = mkdtempSync(join(tmpdir(), 'resolver-'));
  try {
    for (const [path, content] of Object.entries(files)) {
      mkdirSync(join(root, dirname(path)), { recursive: true });
      if (typeof content === 'string') writeFileSync(join(root, path), content);
      else symlinkSync(content[0], join(root, path));
    }
    mkdirSync(join(root, 'run'), { recursive: true });
    const dropIn = textOf(await render(specOf(1)), DROP_IN)
      .replaceAll('\\\n', '')
      .replaceAll('$$', '$');
    const script = /^ExecStartPre=\/bin\/sh -c "(.*kubelet-resolv\.conf)"$/m.exec(dropIn)?.[1] ?? 'false';
    // twice: the kubelet restarts
    for (const _ of [1, 2]) execFileSync('sh', ['-c', script.replaceAll(/(?<= |=)\/(?=etc|run)/g, `${root}/`)]);
    return readlinkSync(join(root, 'run/kubelet-resolv.conf')).slice(root.length);
  } finally {
    rmSync(root, { recursive: true });
  }
}

describe('the name servers of pods', () => {
  const stub = '# from systemd\nnameserver 127.0.0.53\noptions edns0\n';
  const resolved = { 'run/systemd/resolve/resolv.conf': 'nameserver 10.0.0.1\n' };
  const toStub = { 'etc/resolv.conf': ['../run/systemd/resolve/stub-resolv.conf'] } as const;

  it('come from /etc/resolv.conf of the node, unless pods cannot use them', async () => {
    expect(await resolverOn({ 'etc/resolv.conf': 'nameserver 10.0.0.1\n', ...resolved })).toBe('/etc/resolv.conf');
    expect(await resolverOn({ 'etc/resolv.conf': 'nameserver 10.127.0.1\n' })).toBe('/etc/resolv.conf');
    expect(await resolverOn({ ...toStub, ...resolved, 'run/systemd/resolve/stub-resolv.conf': stub })).toBe(
      '/run/systemd/resolve/resolv.conf',
    );
    expect(await resolverOn({ 'etc/resolv.conf': stub, ...resolved })).toBe('/run/systemd/resolve/resolv.conf');
    const dnsmasq = { 'etc/resolv.conf': 'nameserver\t127.0.0.1\n' };
    expect(await resolverOn(dnsmasq)).toBe('/etc/resolv.conf');
    const managed = { ...dnsmasq, 'run/NetworkManager/no-stub-resolv.conf': 'nameserver 10.0.0.1\n' };
    expect(await resolverOn(managed)).toBe('/run/NetworkManager/no-stub-resolv.conf');
  });

  it('are right when systemd-resolved starts after the kubelet', async () => {
    expect(await resolverOn(toStub)).toBe('/run/systemd/resolve/resolv.conf');
  });

  it('come from resolvConf if the cluster file sets it, and do not depend on a link that a custom drop-in does not create', async () => {
    const resolvConf = async (kubelet: object) =>
      (parse(textOf(await render(specOf(1, { kubelet })), CONFIG)) as { resolvConf?: string }).resolvConf;
    expect(await resolvConf({})).toBe('/run/kubelet-resolv.conf');
    expect(await resolvConf({ config: { resolvConf: '/etc/pods-resolv.conf' } })).toBe('/etc/pods-resolv.conf');
    const text =
      '[Service]\nExecStart=\nExecStart=/usr/bin/kubelet \\\n    --config=/var/lib/kubelet/config.yaml \\\n    --kubeconfig=/etc/kubernetes/kubelet.conf\n';
    const templates = await withUserTemplates(builtinTemplates(), [
      { name: 'kubelet/20-bootstrap.conf', file: 'drop-in.hbs', text },
    ]);
    const cluster = clusterOf(specOf(1));
    const [fileSet] = renderCluster(cluster, fakePki(cluster), await contextFor(cluster, templates)).fileSets;
    expect(fileSet?.files.find(({ path }) => path === CONFIG)?.content.toString()).not.toContain('resolvConf');
  });
});

describe('systemdWord', () => {
  it('writes any argument on one line, from which it is parsed unchanged', async () => {
    await fc.assert(
      fc.property(fc.array(argument, { minLength: 1, maxLength: 4 }), (words) => {
        const text = emitUnit({ before: ['[Service]'], after: ['Restart=always'], command: ['/bin/true', ...words] });
        expect(text.split('\n')).toHaveLength(words.length + 4);
        expect(parseUnit(text, { file: 'x' } as Template).command).toEqual(['/bin/true', ...words]);
        expect(words.map((word) => readSystemdWord(systemdWord(word)))).toEqual(words);
      }),
    );
  });

  it('removes NUL, which no argument can contain', () => {
    expect(systemdWord('a\0b')).toBe('"ab"');
  });
});

const hasAnalyze = needTool('systemd-analyze');

describe.skipIf(!hasAnalyze)('systemd', () => {
  const dir = mkdtempSync(join(tmpdir(), 'units-'));
  chmodSync(dir, 0o755);
  afterAll(() => rmSync(dir, { recursive: true }));

  function write(unit: string, dropIn: string): void {
    mkdirSync(join(dir, 'kubelet.service.d'), { recursive: true });
    writeFileSync(join(dir, 'kubelet.service'), unit.replaceAll('/usr/bin/kubelet', '/bin/true'));
    writeFileSync(join(dir, 'kubelet.service.d/20-bootstrap.conf'), dropIn.replaceAll('/usr/bin/kubelet', '/bin/true'));
  }

  it('accepts the unit and the drop-in without warnings', async () => {
    const output = await render(
      specOf(1, { kubelet: { installUnit: true, extraArgs: { 'provider-id': 'a=b,c="d e"%n$HOME\\' } } }),
    );
    write(textOf(output, UNIT), textOf(output, DROP_IN));
    const result = spawnSync(
      'systemd-analyze',
      ['verify', '--recursive-errors=no', '--man=no', join(dir, 'kubelet.service')],
      { encoding: 'utf8' },
    );
    expect(result.stderr.split('\n').filter((line) => line.includes('kubelet'))).toEqual([]);
    expect(result.status).toBe(0);
  });

  const manager = ['/lib/systemd/systemd', '/usr/lib/systemd/systemd'].find(existsSync);

  /** The command lines that a manager in test mode has read; it does not run as root. Undefined where it does not run here. */
  function dumpedCommand(): string | undefined {
    if (!manager) return undefined;
    writeFileSync(join(dir, 'default.target'), '[Unit]\nDefaultDependencies=no\nWants=kubelet.service\n');
    const drop = process.getuid?.() === 0 ? ['setpriv', '--reuid=65534', '--regid=65534', '--clear-groups'] : [];
    const [program = '', ...args] = [...drop, manager, '--test', '--system', '--no-pager', '--unit=default.target'];
    const env = {
      PATH: process.env['PATH'],
      SYSTEMD_UNIT_PATH: dir,
      SYSTEMD_LOG_LEVEL: 'debug',
      SYSTEMD_LOG_TARGET: 'console',
    };
    const { stdout, stderr } = spawnSync(program, args, { encoding: 'utf8', timeout: 20_000, env });
    return /Command Line: \/bin\/true (.*)/.exec(`${stdout}${stderr}`)?.[1];
  }

  it.skipIf(!manager)('passes an argument with special characters to the process unchanged', (context) => {
    const value = `--flag=a b"c\\d%n%%$HOME\${X}\t;#'é*{}`;
    write(
      '[Unit]\nDefaultDependencies=no\n[Service]\nExecStart=/bin/true\n',
      emitUnit({ before: ['[Service]', 'ExecStart='], after: [], command: ['/bin/true', value] }),
    );
    const dumped = dumpedCommand();
    if (dumped === undefined) return context.skip();
    const shown = execFileSync('bash', ['-c', `printf %s ${dumped.replaceAll('\\t', '\t')}`], { encoding: 'utf8' });
    // `$$` becomes `$` when the process is started.
    expect(shown.replaceAll('$$', '$')).toBe(value);
  });
});
