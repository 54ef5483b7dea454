import { readFileSync } from 'node:fs';
import { gzipSync } from 'node:zlib';
import { describe, expect, it } from 'vitest';
import { cloudConfigText } from '../../../src/output/user-data/formats/cloud-config.ts';
import {
  checkOwn,
  mergeOwn,
  type Own,
  ownWarnings,
  readOwn,
  readOwnBytes,
} from '../../../src/output/user-data/merge/merge.ts';
import { BootstrapError, describeDiagnostic } from '../../../src/util/errors.ts';
import { needTool } from '../../support/tools.ts';
import { handled } from './python.ts';

const OURS = {
  hostname: 'cp1',
  bootcmd: [['install', '-d', '/etc/bootstrap']],
  write_files: [{ path: '/etc/bootstrap/install.sh', permissions: '0700', content: '#!/bin/sh\ntrue\n' }],
};
const PATHS = new Set(['/etc/kubernetes/pki/ca.crt']);

const read = (text: string): Own => readOwn('own.yaml', Buffer.from(text));

const cloudConfig = (body: string): Own => read(`#cloud-config\n${body}`);

function merged(body: string, ours: Parameters<typeof mergeOwn>[0] = OURS): string {
  checkOwn(cloudConfig(body), ours['hostname']?.toString(), PATHS);
  return mergeOwn(ours, [cloudConfig(body)]);
}

/** The errors for the user, or the message with its hint. */
function errorsOf(action: () => unknown): readonly string[] {
  try {
    action();
  } catch (error) {
    if (!(error instanceof BootstrapError)) throw error;
    expect(error.code).toBe('usage');
    return error.diagnostics.length ? error.diagnostics.map(describeDiagnostic) : [`${error.message}; ${error.hint}`];
  }
  return [];
}

describe.runIf(needTool('cloud-init'))('cloud-init', () => {
  const config = (...parameters: Parameters<typeof merged>) => handled(merged(...parameters)).config;

  it("puts bootstrap's files and bootcmd before the user's, and keeps everything else unchanged", () => {
    const theirs =
      'package_update: true\nruncmd: [echo hello]\nbootcmd: [date]\nwrite_files: [{path: /etc/motd, content: hi}]\nhostname: cp1\nusers: [default]\n';
    expect(config(theirs)).toEqual({
      hostname: 'cp1',
      bootcmd: [...OURS.bootcmd, 'date'],
      write_files: [...OURS.write_files, { path: '/etc/motd', content: 'hi' }],
      runcmd: ['echo hello'],
      package_update: true,
      users: ['default'],
    });
  });

  it("merges both parts even if the user's part has its own merge settings", () => {
    expect(config('merge_how: dict(replace)+list(replace)\nruncmd: [theirs]\nbootcmd: []\n')).toEqual({
      ...OURS,
      runcmd: ['theirs'],
    });
  });

  it("runs the first boot as a script of its own, after the user's commands, which cannot end it", () => {
    const { config, scripts } = handled(merged('runcmd: [exit 0]\n', { ...OURS, runcmd: [['sh', 'install.sh']] }));
    expect(config?.['runcmd']).toEqual(['exit 0']);
    expect(scripts).toEqual({ start: '#!/bin/sh\nsh /etc/bootstrap/install.sh' });
  });

  it('joins the lists of several files in their order, and keeps each script', () => {
    const files = ['#cloud-config\nruncmd: [a]\nssh_authorized_keys: [k]\n', '#!/bin/sh\none', '#!/bin/sh\ntwo'];
    const own = [...files.map(read), cloudConfig('runcmd: [b]\nfqdn: cp1.example.com\n')];
    const { config, scripts } = handled(mergeOwn({ ...OURS, fqdn: 'cp1' }, own));
    expect(config).toEqual({ ...OURS, runcmd: ['a', 'b'], ssh_authorized_keys: ['k'], fqdn: 'cp1.example.com' });
    expect(scripts).toMatchObject({ 'part-002': files[1], 'part-003': files[2] });
  });

  it('uses the value that the warning names, if two files have the same setting', () => {
    const own = [
      readOwn('a.yaml', Buffer.from('#cloud-config\ntimezone: UTC\nntp: {enabled: true, pools: [a]}\nlocale: C\n')),
      readOwn('b.yaml', Buffer.from('#cloud-config\ntimezone: CET\nntp: {enabled: false, pools: [b]}\nlocale: C\n')),
    ];
    expect(ownWarnings(own).map(describeDiagnostic)).toEqual([
      'a.yaml:2:11: timezone: cloud-init uses the value in b.yaml:2:11 instead; set it in one file',
      'b.yaml:3:16: ntp.enabled: cloud-init uses the value in a.yaml:3:16 instead; set it in one file',
    ]);
    const expected = { timezone: 'CET', ntp: { enabled: true, pools: ['a', 'b'] } };
    expect(handled(mergeOwn(OURS, own)).config).toMatchObject(expected);
  });

  it("keeps the user's domain and host name settings", () => {
    const body = 'fqdn: cp1.example.com\nprefer_fqdn_over_hostname: true\npreserve_hostname: false\n';
    const ours = { hostname: 'cp1', fqdn: 'cp1' };
    const keys = { prefer_fqdn_over_hostname: true, preserve_hostname: false };
    expect(config(body, ours)).toEqual({ hostname: 'cp1', fqdn: 'cp1.example.com', ...keys });
    expect(config('locale: C\n', ours)).toEqual({ ...ours, locale: 'C' });
  });

  it('merges the example from the documentation, whose commands run before the first-boot script', () => {
    const docs = readFileSync(new URL('../../../docs/guides/user-data.md', import.meta.url), 'utf8');
    const { runcmd } = config(/^#cloud-config\n(.*?)^```$/ms.exec(docs)?.[1] ?? '') ?? {};
    expect(runcmd).toEqual(['set -e', 'mkdir -p /srv/volumes']);
  });
});

describe('a user-supplied cloud-config', () => {
  it('cannot write files of the cluster, or to directories of bootstrap', () => {
    const paths = [
      '/etc/kubernetes/pki/../pki//ca.crt',
      '/etc/bootstrap/x',
      '/var/lib/bootstrap',
      'etc/bootstrap',
      '/etc/ok',
    ];
    const body = `write_files:\n${paths.map((path) => `- path: ${path}\n`).join('')}`;
    expect(errorsOf(() => merged(body))).toEqual([
      'own.yaml:3:9: write_files[0].path: /etc/kubernetes/pki/ca.crt: the cluster provides this file; change it in the cluster file, or remove it',
      'own.yaml:4:9: write_files[1].path: /etc/bootstrap/x: only bootstrap may write to /etc/bootstrap; use a different directory',
      'own.yaml:5:9: write_files[2].path: /var/lib/bootstrap: only bootstrap may write to /var/lib/bootstrap; use a different directory',
      'own.yaml:6:9: write_files[3].path: /etc/bootstrap: only bootstrap may write to /etc/bootstrap; use a different directory',
    ]);
  });

  it('cannot have lists of the wrong type, or be for one of several machines', () => {
    const body = 'bootcmd: x\nruncmd: [1, [a, [b]], {a: b}, exit 0]\nwrite_files: [{content: x}, a]\nlaunch-index: 1\n';
    expect(errorsOf(() => merged(body))).toEqual([
      'own.yaml:2:10: bootcmd: must be a list; remove it if it is empty',
      'own.yaml:3:10: runcmd[0]: must be a command: a text, or a list of words',
      'own.yaml:3:13: runcmd[1]: must be a command: a text, or a list of words',
      'own.yaml:3:23: runcmd[2]: must be a command: a text, or a list of words',
      'own.yaml:4:15: write_files[0]: must be a map with a path, a text',
      'own.yaml:4:29: write_files[1]: must be a map with a path, a text',
      'own.yaml:5:15: launch-index: would hide all of this from other machines; remove it',
    ]);
  });

  it('cannot write a file in place of a directory of the cluster', () => {
    expect(errorsOf(() => merged('write_files: [{path: /etc/kubernetes}]'))[0]).toContain('cannot be installed');
  });

  it.each([
    [
      'cloud_final_modules: [scripts-per-boot]',
      'lacks scripts_user',
      'cloud_final_modules: [scripts-per-boot, [scripts-user, always]]',
    ],
    [
      'cloud_init_modules: []',
      'lacks bootcmd and write_files',
      'cloud_init_modules: [cc_bootcmd, {name: write_files}]',
    ],
    [
      'write_files: [{path: /a, owner: "root:ops"}]',
      'defer: true',
      'write_files: [{path: /a, owner: ops, defer: true}, {path: /b, owner: "root:root"}]',
    ],
    [
      'write_files: [{path: /etc/cloud/cloud-init.disabled}]',
      'can stop cloud-init',
      'write_files: [{path: /etc/cloud/cloud.cfg.d/a.cfg}]',
    ],
    ['write_files: [{path: /a, content: "#!/bin/sh\\r\\n"}]', 'CRLF', 'runcmd:\r\n- |\r\n  date\r\n  id\r\n'],
    ['users: [{ssh_authorized_keys: ["${ssh_key}"]}]', 'template variable', 'runcmd: ["echo ${HOME}"]'],
    ['ssh_authorized_keys: ["{{ key }}"]', 'template variable', 'ssh_authorized_keys: [ssh-ed25519 AAAA]'],
    ['hostname: "{{ v1.local_hostname }}"', 'template variable', 'hostname: cp1'],
    [
      'runcmd: ["hostnamectl set-hostname {{ ds.meta_data.local_hostname }}"]',
      'Jinja variable',
      'runcmd: ["cloud-init query -f {{v1.region}}", "docker ps --format {{.ID}}"]',
    ],
    [
      'write_files: [{path: /a, content: "{{v1.local_hostname}}"}]\nruncmd: [sh /a]',
      'Jinja variable',
      'write_files: [{path: /a, content: "## template: jinja\\n{{v1.local_hostname}}"}]',
    ],
    ['bootcmd: [[/sbin/reboot]]', 'power_state', 'power_state: {mode: reboot}'],
    ['runcmd: [date && systemctl poweroff]', 'power_state', 'runcmd: [rm /run/reboot-required, echo no reboot]'],
    ['runcmd: [[cloud-init, status, --wait]]', 'waits for cloud-init', 'runcmd: [cloud-init status]'],
    ['runcmd: [kubeadm init]', 'in another way', 'runcmd: [kubeadm config print init-defaults]'],
    ['runcmd: [[/usr/bin/kubeadm, --v=5, join]]', 'in another way', 'runcmd: [apt install kubeadm && git init]'],
    [
      'write_files: [{path: /a, content: kubeadm init}]\nruncmd: [bash -e /a]',
      'in another way',
      'write_files: [{path: /a, content: kubeadm init}]\nruncmd: [chmod +x /a]',
    ],
    ['runcmd: [[chmod, 0644, /a]]', 'changes its spelling', 'runcmd: [[chmod, 644, /a], [chmod, "0644", /a]]'],
    [
      'write_files: [{path: /a, owner: b, defer: no}]',
      'defer: true',
      'write_files: [{path: /a, owner: b, defer: yes}]',
    ],
    [
      'runcmd: ["until kubectl --kubeconfig /a get nodes; do sleep 5; done"]',
      'waits forever',
      'runcmd: [kubectl completion bash]',
    ],
    [
      'runcmd: [[kubectl, apply, -f, /a]]',
      'needs Kubernetes',
      'runcmd: [[systemd-run, --no-block, kubectl, apply, -f, /a]]',
    ],
    [
      'runcmd: ["while ! nc -z localhost 6443; do sleep 1; done"]',
      'waits forever',
      'runcmd: ["until nc -z a 6443; do :; done &"]',
    ],
    [
      'runcmd: [curl -k --retry 999 https://localhost:6443/readyz]',
      'waits forever',
      'runcmd: [curl --retry 5 -O https://a/bin/kubectl]',
    ],
    [
      'runcmd: ["while true; do\\n  if curl -k https://a:6443/healthz; then break; fi\\ndone"]',
      'waits forever',
      'runcmd: [apt-get install curl && ufw allow 6443]',
    ],
    [
      'runcmd: ["until curl -k https://a:8443/readyz; do sleep 1; done"]',
      'waits forever',
      'runcmd: ["until curl https://a:8443/agent.sh; do sleep 1; done"]',
    ],
    [
      'bootcmd: ["until test -f /etc/kubernetes/admin.conf; do :; done"]',
      'waits forever',
      'runcmd: [mkdir /etc/kubernetes/a]',
    ],
    [
      `write_files: [{path: /var/lib/cloud/scripts/per-once/a, encoding: b64, content: ${btoa('helm install a b')}}]`,
      'needs Kubernetes',
      'write_files: [{path: /root/later.sh, content: helm install a b}]',
    ],
    ['runcmd: [cloud-init clean]', 'can stop cloud-init', 'runcmd: ["# cloud-init clean"]'],
  ])('causes a warning if it contains %s', (harmful, message, harmless) => {
    expect(cloudConfig(harmful).warnings.map(describeDiagnostic)).toEqual([expect.stringContaining(message)]);
    expect(cloudConfig(harmless).warnings).toEqual([]);
  });

  it('cannot set a different host name', () => {
    expect(errorsOf(() => merged('hostname: cp2'))).toEqual([
      'own.yaml:2:11: hostname: is "cp2", but this machine needs "cp1"; remove it',
    ]);
    expect(errorsOf(() => merged('hostname: any\n', {}))).toEqual([]);
  });
});

describe('a user-supplied file', () => {
  it.each([
    ['#!/bin/sh\ntrue\n', 'text/x-shellscript'],
    ['\n#!/bin/sh\n', 'text/x-shellscript'],
    ['#cloud-boothook\n#!/bin/sh\n', 'text/cloud-boothook'],
    ['#include\nhttps://a.example/\n', 'text/x-include-url'],
    ['#include-once https://a.example/\n', 'text/x-include-once-url'],
    ['#part-handler\n', 'text/part-handler'],
  ])("is included unchanged before bootstrap's part if it begins with %j", (content, type) => {
    const own = read(content);
    expect(own).toMatchObject({ type, content });
    const document = mergeOwn(OURS, [own]);
    expect(document).toContain(cloudConfigText(OURS));
    expect(document.indexOf(content)).toBeLessThan(document.indexOf('#cloud-config'));
  });

  it('causes a warning at each line that endangers the installation', () => {
    expect(read('#!/bin/sh\r\ndate\r\nreboot\r\n').warnings.map(describeDiagnostic)).toEqual([
      expect.stringMatching(/^own.yaml:3:1: stops the machine/),
    ]);
  });

  it.each(['rm a; ', 'while a ', 'stop ', 'kubeadm -a '])(
    'is checked to the end of a line of 900 kB of %j',
    (words) => {
      const { warnings } = read(`#!/bin/sh\n${words.repeat(900_000 / words.length)}; reboot\n`);
      expect(warnings.map(describeDiagnostic)).toEqual([expect.stringContaining('stops the machine')]);
    },
  );

  it.each(['---', '# mine'])('is rejected with the reason if %j comes before #cloud-config', (line) => {
    expect(errorsOf(() => read(`${line}\n#cloud-config\na: 1\n`))[0]).toContain(
      'unless its first line is #cloud-config',
    );
  });

  it.each([
    ['CR', Buffer.from('#cloud-config\rlocale: C\r')],
    ['CRLF and a byte-order mark', Buffer.from('\ufeff#cloud-config\r\nlocale: C\r\n')],
    ['UTF-16', Buffer.from('\ufeff#cloud-config\nlocale: C\n', 'utf16le')],
  ])('reads like a clean one with %s', (_, bytes) =>
    expect(readOwn('own.yaml', bytes).content).toBe('#cloud-config\nlocale: C\n'),
  );

  it('is not read to its end if it is huge', () => {
    expect(errorsOf(() => readOwnBytes('/dev/zero'))[0]).toMatch(/larger than the limit of 4.* MiB; .*download/);
  });

  it('is reported as not checked if it refers to other URLs', () => {
    expect(read('#include\nhttps://a.example/\n').warnings.map(describeDiagnostic)).toEqual([
      'own.yaml:1:1: the content of this URL is not checked',
    ]);
    expect(read('#!/bin/sh\n').warnings).toEqual([]);
  });

  it('is rejected if it is compressed', () => {
    expect(() => readOwn('own.yaml', gzipSync('#cloud-config\n'))).toThrow('own.yaml: is not valid UTF-8 text: line 1');
  });

  it.each<[string, string | Buffer]>([
    ['a template', '## template: jinja\n#cloud-config\n'],
    ['an archive', '#cloud-config-archive\n- a\n'],
    ['a patch', '#cloud-config-jsonp\n[]\n'],
    ['empty', ' \n'],
    ['a MIME document', 'Content-Type: multipart/mixed; boundary=x\nMIME-Version: 1.0\n'],
    ['anything else', 'echo hello\n'],
  ])('is rejected if it is %s', (_, content) => {
    expect(errorsOf(() => readOwn('own.yaml', Buffer.from(content)))[0]).toContain(
      'own.yaml:1: does not begin with #cloud-config, #cloud-boothook, #include-once, ',
    );
  });

  it.each([
    ['a: 1\nb: [1\n', /^own\.yaml:4:1: not valid YAML: /],
    ['a: 1\na: 2\n', /^own\.yaml:3:1: duplicate key "a"/],
    ['a:\n\tb: 1\n', /^own\.yaml:3:1: tab used as indentation/],
    ['- a\n', /^own\.yaml:2:1: a cloud-config is a map/],
    ['', /^own\.yaml: cannot be used as a cloud-config/],
    ['a: 1\n---\nb: 2\n', /^own\.yaml:4:1: contains another document/],
    ['runcmd: [yes]\n', /^own\.yaml:2:10: .*must be a command/],
    ['a: *b\n', /^own\.yaml:2:4: a: no anchor/],
    [`a: ${'['.repeat(20_000)}`, /nested too deeply|not valid YAML/],
    [
      `a: &a [x, x, x, x, x, x, x, x]\n${[...'bcdefgh'].map((k, i) => `${k}: &${k} [${`*${'abcdefg'[i]},`.repeat(8)}]`).join('\n')}\n`,
      /alias/,
    ],
  ])('is rejected with the position of the error if it contains %j', (body, message) => {
    expect(errorsOf(() => cloudConfig(body))[0]).toMatch(message);
  });
});
