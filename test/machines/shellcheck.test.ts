import { spawnSync } from 'node:child_process';
import { dirname, join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { ROOT_CHECK } from '../../src/machines/run-on-node.ts';
import { shellCommand } from '../../src/machines/shell.ts';
import { RETRY } from '../../src/output/user-data/formats/cloud-config.ts';
import { below, ROOT, read } from '../support/manual.ts';
import { render, specOf } from '../support/render-fixtures.ts';
import { needTool } from '../support/tools.ts';

// @module-tag slow: 30 s

function findings(args: readonly string[], input = ''): string {
  const { status, stdout, stderr } = spawnSync('shellcheck', ['-f', 'gcc', ...args], {
    cwd: ROOT,
    encoding: 'utf8',
    input,
  });
  return status === 0 ? '' : `${stdout}${stderr}` || `status ${status}`;
}

const FILES = spawnSync('find', ['.ci', 'docs/deploy/terraform', 'src', 'templates', 'test', '-type', 'f'], {
  cwd: ROOT,
  encoding: 'utf8',
})
  .stdout.split('\n')
  .filter((path) => path.endsWith('.sh') || (/\/[^/.]+$/.test(path) && /^#!\/bin\/(ba)?sh/.test(read(path))));

/** The files that a script sources. They are checked with it, so that their variables are known. */
const partsOf = (path: string) =>
  [...read(path).matchAll(/^\. "\$\{0%\/\*\}\/(.+)"$|# shellcheck source=(\S+)/gm)].map(([, sourced, named]) =>
    join(dirname(path), sourced ?? named ?? ''),
  );

/** The scripts and the commands in units that nodes get with these settings. */
async function renderedWith(more: object): Promise<readonly string[]> {
  const { fileSets } = await render(specOf(3, { controlPlaneEndpoint: '10.0.0.10:8443', ...more }));
  return (fileSets[0]?.files ?? []).flatMap(({ path, content }) =>
    path.endsWith('.sh')
      ? String(content)
      : [...String(content).matchAll(/^Exec\w+=-?\/bin\/sh -c "(.*?)"/gms)].map(([, script = '']) =>
          script.replaceAll('$$', '$'),
        ),
  );
}

describe.runIf(needTool('shellcheck'))('ShellCheck finds no problems in', { timeout: 300_000 }, () => {
  const parts = new Set(FILES.flatMap(partsOf));
  test.each([...FILES.filter((path) => !parts.has(path)), 'templates/containerd/start.sh.hbs'])('%s', (path) =>
    expect(findings(['-xa', path])).toBe(''),
  );

  test('the guises of the rig', () => expect(findings(['-s', 'bash', ...below('test/rig/guises', '')])).toBe(''));

  test.each([
    ['the loop of a shell on a node', shellCommand('key')[2]],
    ['the check for root', ROOT_CHECK],
    ['the retry of the first boot', RETRY],
  ])('%s', (_, script) => expect(findings(['-s', 'sh', '-'], script)).toBe(''));

  test.each([
    [{ loadBalancer: { type: 'haproxy-keepalived' } }, 'keepalived --dont-fork'],
    [{ loadBalancer: { type: 'haproxy-keepalived', interface: 'eth1' } }, 'set -- eth1'],
    [{ loadBalancer: { type: 'kube-vip' }, controlPlaneEndpoint: '10.0.0.10' }, '/run/kube-vip.yaml'],
    [{ kubelet: { config: { protectKernelDefaults: true } } }, 'overcommit_memory'],
    [{ networking: { podSubnet: '10.244.0.0/16', plugin: 'flannel' } }, 'ip_forward'],
  ])('the rendered scripts with %j', async (more, included) => {
    const scripts = await renderedWith(more);
    expect(scripts.join()).toContain(included);
    // a fix of the style would restart all kubelets and load balancers: words are split on purpose, and /proc/sys exists
    for (const script of scripts) expect(findings(['-s', 'sh', '-e', 'SC2046,SC2086,SC2164', '-'], script)).toBe('');
  });
});
