import { execFileSync, spawnSync } from 'node:child_process';
import { mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { UNSTATED_VERSION } from '../../src/kubernetes/versions/version.ts';
import { BOOTSTRAP, bootstrap, bootstrapProcess, clusterDir, emptyDir, HA_OPTIONS } from '../support/cli.ts';
import { newFile, THREE } from '../support/spec.ts';
import { needTool, type Tool } from '../support/tools.ts';

// @module-tag slow: 10 s

describe('config', () => {
  test('validate accepts a valid file, and lists all errors of an invalid one', () => {
    const good = bootstrap(clusterDir(newFile(`profiles: [ha]\n${THREE}`)), 'config', 'validate');
    expect([good.status, good.stdout, good.stderr]).toEqual([
      0,
      `cluster.yaml is valid: 3 nodes, Kubernetes ${UNSTATED_VERSION}, ha\n`,
      '',
    ]);
    const dir = clusterDir(newFile(`${THREE}\nimageRepositry: x\napiServer: {extraArgs: {secure-port: banana}}`));
    const bad = bootstrap(dir, 'config', 'validate');
    expect(bad.status).toBe(65);
    expect(bad.stderr).toContain(
      'cluster.yaml:9:3: spec.imageRepositry: unknown field; did you mean "imageRepository"?',
    );
    const json = bootstrap(dir, 'config', 'validate', '-o', 'json');
    expect(json.status).toBe(65);
    expect(JSON.parse(json.stdout)).toMatchObject({
      valid: false,
      faults: [
        { severity: 'error', file: 'cluster.yaml', line: 9, column: 3, path: 'spec.imageRepositry' },
        { severity: 'error', file: 'cluster.yaml', line: 10, path: 'spec.apiServer.extraArgs.secure-port' },
      ],
    });
  });

  test('only validate lists the settings that cannot be checked without a running cluster', () => {
    const text = newFile(
      `${THREE}\napiServer: {extraArgs: {oidc-issuer-url: "https://idp.example.com", oidc-client-id: kubernetes}}`,
    );
    const dir = clusterDir(text);
    const warningText = 'the OIDC issuer https://idp.example.com';
    expect(bootstrap(dir, 'config', 'validate').stderr).toMatch(
      /^not checked: .*the OIDC issuer \S+ responds to requests\n$/,
    );
    const { valid, faults, notChecked } = JSON.parse(bootstrap(dir, 'config', 'validate', '-o', 'json').stdout);
    expect([valid, faults, notChecked.length]).toEqual([true, [], 1]);
    expect(notChecked[0]).toMatchObject({
      message: expect.stringContaining(warningText),
      path: 'spec.apiServer.extraArgs.oidc-issuer-url',
    });
    expect(bootstrap(dir, 'render').stderr).not.toContain(warningText);
  });

  test.each([
    'controllerManager: {extraArgs: {bind-address: 192.168.7.1}}',
    'etcd: {local: {extraArgs: {initial-cluster-state: existing}}}',
    'apiServer: {extraArgs: {oidc-ca-file: /etc/kubernetes/pki/idp.crt, oidc-issuer-url: "https://idp", oidc-client-id: k}}',
  ])(
    'validate rejects a setting that works only on an existing node, but init and render accept it: %s',
    (settings) => {
      const dir = clusterDir(newFile(`${THREE}\n${settings}`));
      expect(bootstrap(dir, 'config', 'validate').status).toBe(65);
      expect(bootstrap(dir, 'init').stderr).toContain('warning: ');
      expect(bootstrap(dir, 'render').status).toBe(0);
    },
  );

  test('show prints an equivalent cluster file', () => {
    const dir = clusterDir(newFile(`profiles: [ha, small]\n${THREE}`));
    const shown = bootstrap(dir, 'config', 'show');
    expect(shown.status).toBe(0);
    const again = clusterDir(shown.stdout);
    expect(bootstrap(again, 'config', 'show').stdout).toBe(shown.stdout);
    expect(JSON.parse(bootstrap(dir, 'config', 'show', '-o', 'json').stdout)).toMatchObject({
      kind: 'Cluster',
      spec: { imageRepository: 'registry.k8s.io' },
    });
  });

  test('schema is a JSON Schema that describes the cluster file', () => {
    const schema = JSON.parse(bootstrap(emptyDir(), 'config', 'schema').stdout);
    expect(schema.$defs.spec.properties.nodes.description).toBe('The control-plane nodes, and workers (role: worker).');
  });
});

describe('profiles', () => {
  test('list shows the built-in profiles and the ones next to the cluster file, which take precedence', () => {
    const dir = clusterDir(newFile(THREE));
    mkdirSync(join(dir, 'profiles'));
    writeFileSync(
      join(dir, 'profiles/lab.yaml'),
      'apiVersion: bootstrap/v1alpha1\nkind: Profile\ndescription: ours\nextends: [ha, small]\nspec: {imageRepository: registry.lab.example}\n',
    );
    const { stdout } = bootstrap(dir, 'profiles', 'list');
    expect(stdout.split('\n').map((line) => line.split(' ')[0])).toEqual([
      'NAME',
      'ha',
      'ha-external-etcd',
      'hardened',
      'lab',
      'protections',
      'rhel',
      'single',
      'small',
      '',
    ]);
    const shown = bootstrap(dir, 'config', 'show', '--profile', 'lab', '-o', 'json');
    expect(JSON.parse(shown.stdout).spec).toMatchObject({
      imageRepository: 'registry.lab.example',
      kubelet: { config: { maxPods: 50 } },
    });
    expect(bootstrap(dir, 'profiles', 'show', 'lab').stdout).toContain('extends: [ha, small]');
  });

  test('an unknown profile is an error that suggests the most similar name', () => {
    const ran = bootstrap(emptyDir(), 'profiles', 'show', 'smal');
    expect([ran.status, ran.stderr]).toEqual([64, 'error: profile "smal" does not exist\n  did you mean "small"?\n']);
    for (const names of ['', 'ha,,small', ',ha'])
      expect([names, bootstrap(emptyDir(), 'config', 'show', '--profile', names).status]).toEqual([names, 64]);
  });

  test('an invalid profile does not hide the others', () => {
    const dir = emptyDir();
    mkdirSync(join(dir, 'profiles'));
    writeFileSync(join(dir, 'profiles/bad.yaml'), 'x: [');
    const ran = bootstrap(dir, 'profiles', 'list');
    expect(ran.status).toBe(0);
    expect(ran.stdout).toMatch(/^bad +\(invalid\)$/m);
    expect(ran.stdout).toMatch(/^small /m);
    expect(ran.stderr).toContain('warning: profiles/bad.yaml:');
  });
});

describe('explain', () => {
  const spec = `profiles: [ha, small]\n${THREE}\napiServer:\n  extraArgs:\n    audit-log-maxage: 30`;

  test('shows value, file and line of a field, its profile, or its default', () => {
    const dir = clusterDir(newFile(spec));
    const own = bootstrap(dir, 'explain', 'spec.apiServer.extraArgs.audit-log-maxage').stdout;
    expect(own).toMatch(/30/);
    expect(own).toContain('cluster.yaml:12:25');
    const profile = bootstrap(dir, 'explain', 'spec.apiServer.extraArgs.max-requests-inflight').stdout;
    expect(profile).toMatch(/100[\s\S]*small[\s\S]*profiles\/small\.yaml:\d+/);
    const standard = bootstrap(dir, 'explain', 'spec.networking.serviceSubnet').stdout;
    expect(standard).toMatch(/10\.96\.0\.0\/12[\s\S]*default[\s\S]*kubeadm/);
  });

  test('explains the effect of changing a field on a running cluster', () => {
    const dir = clusterDir(newFile(spec));
    const effectOf = (field: string) =>
      bootstrap(dir, 'explain', field).stdout.split('If you change it on a running cluster:\n')[1];
    expect(effectOf('spec.scheduler.extraArgs')).toBe('    kube-scheduler restarts, one node at a time\n');
    expect(effectOf('spec.nodes[0].etcd.local.dataDir')).toMatch(
      /^ {4}rejected: etcd would start without its data\n {4}instead: keep the path\. [\s\S]+\n$/,
    );
    expect(effectOf('spec.nodes[0].role')).toMatch(
      /\n {4}rejected if a control-plane node becomes a worker.+[\s\S]+\n {4}instead:\n {6}1\. remove the node from the cluster file/,
    );
    expect(effectOf('spec.networking')).toBeUndefined();
    const { change } = JSON.parse(bootstrap(dir, 'explain', 'spec.networking.dnsDomain', '-o', 'json').stdout);
    expect(change).toMatchObject({
      class: 'migration',
      restarts: [],
      refused: { instead: [/CoreDNS/, /clusterDomain/].map((text) => expect.stringMatching(text)) },
    });
  });

  test('shows the value of a rendered flag, and the template, line or profile that sets it', () => {
    const dir = clusterDir(newFile(spec));
    const flag = bootstrap(dir, 'explain', 'cp1', 'kube-apiserver', '--etcd-servers');
    expect(flag.status).toBe(0);
    expect(flag.stdout).toMatch(/https:\/\/127\.0\.0\.1:2379[\s\S]*kube-apiserver\.yaml\.hbs:\d+/);
    expect(bootstrap(dir, 'explain', 'cp1', 'kube-apiserver', '--audit-log-maxage').stdout).toMatch(
      /30[\s\S]*cluster\.yaml:12:25/,
    );
    expect(bootstrap(dir, 'explain', 'cp2', 'etcd', '--quota-backend-bytes').stdout).toMatch(/1073741824[\s\S]*small/);
  });

  test.each([
    'cp1 kube-apiserver --etcd-servers --dir c',
    'cp1 kube-apiserver --etcd-servers -o json -d c',
    '-d c cp1 kube-apiserver --etcd-servers',
    'spec.nodes -o json --dir=c',
    'spec.pki.algorithm -d c --quiet',
    'cp1 kube-apiserver -d c -- --v',
    'cp1 kube-apiserver --v -d c',
    'cp1 kubelet --config -d c',
    'cp1 kube-apiserver --etcd-servers --help',
  ])('accepts its options in any position: %s', (words) => {
    const parent = emptyDir();
    mkdirSync(join(parent, 'c'));
    writeFileSync(join(parent, 'c/cluster.yaml'), newFile(spec));
    const ran = bootstrap(parent, 'explain', ...words.split(' '));
    expect([ran.status, ran.stderr]).toEqual([0, '']);
  });

  test('an unknown field, node, component or flag is an error with a suggestion', () => {
    const dir = clusterDir(newFile(spec));
    for (const [args, hint] of [
      [['spec.networking.serviceSubnets'], 'serviceSubnet'],
      [['cp7', 'etcd', '--name'], 'cp'],
      [['cp1', 'kube-apiservr', '--v'], 'kube-apiserver'],
      [['cp1', 'kube-apiserver', '--etcd-server'], 'etcd-servers'],
    ] as const) {
      const ran = bootstrap(dir, 'explain', ...args);
      expect([args, ran.status]).toEqual([args, 64]);
      expect(ran.stderr).toContain(hint);
    }
  });
});

describe('the output of render', () => {
  test('shows the content of changed certificates, and one line for a removed node', () => {
    const dir = emptyDir();
    expect(bootstrap(dir, 'init', '-q', ...HA_OPTIONS).status).toBe(0);
    const changed = bootstrap(dir, 'render', '--dry-run', '--set', 'spec.apiServer.certSANs=[a.example.com]').stdout;
    expect(changed).toMatch(/^ certificate CN=kube-apiserver$/m);
    expect(changed).toMatch(/^\+ {2}for DNS:a\.example\.com$/m);
    expect(changed).not.toContain('BEGIN CERTIFICATE');
    const path = join(dir, 'cluster.yaml');
    const text = readFileSync(path, 'utf8')
      .replace(/ *- name: cp[23]\n.*\n/g, '')
      .replace('[ha]', '[single]');
    writeFileSync(path, text);
    expect(bootstrap(dir, 'render', '--dry-run').stdout).toMatch(/^ {2}- nodes\/cp3: 52 files to remove$/m);
    const { stdout } = bootstrap(dir, 'render');
    expect(stdout).toMatch(/^ {2}- nodes\/cp3: 52 files removed$/m);
    expect(stdout).not.toContain('nodes/cp3/');
  });
});

describe('the command line', () => {
  const commands = [
    [],
    ['init'],
    ['render'],
    ['profiles', 'list'],
    ['profiles', 'show'],
    ['config', 'validate'],
    ['config', 'show'],
    ['config', 'schema'],
    ['explain'],
    ['completion'],
    ['version'],
    ['help'],
  ];

  test.each(commands.map((c) => [c.join(' ') || '(none)', c] as const))(
    '%s --help has examples and fits in 80 columns',
    (_, command) => {
      const ran = bootstrapProcess(emptyDir(), ...command, '--help');
      expect([ran.status, ran.stderr]).toEqual([0, '']);
      expect(ran.stdout).toContain('Examples:');
      expect(ran.stdout.split('\n').filter((line) => line.length > 80)).toEqual([]);
    },
  );

  test('--version prints the version of the package', () => {
    const { version } = JSON.parse(readFileSync(new URL('../../package.json', import.meta.url), 'utf8'));
    expect(bootstrapProcess(emptyDir(), '--version').stdout).toBe(`${version}\n`);
  });

  test('version lists what is supported, and warns if a newer version last changed the cluster', () => {
    const dir = emptyDir();
    const shown = bootstrap(dir, 'version');
    expect([shown.status, shown.stderr]).toEqual([0, '']);
    expect(shown.stdout).toMatch(/^Kubernetes .*1\.36.*\nCluster file .*bootstrap\/v1beta1, bootstrap\/v1alpha1$/m);
    const { version, kubernetes, changedBy } = JSON.parse(bootstrap(dir, 'version', '-o', 'json').stdout);
    expect([kubernetes.includes('1.36'), changedBy]).toEqual([true, null]);
    writeFileSync(join(dir, '.bootstrap-version'), `${version}\n`);
    expect(bootstrap(dir, 'version').stderr).toBe('');
    writeFileSync(join(dir, '.bootstrap-version'), '9.9.9\n');
    expect(bootstrap(dir, 'version').stderr).toMatch(/^warning: bootstrap 9\.9\.9 last changed this cluster/);
  });

  test('wrong usage exits with 64 and suggests a similar word', () => {
    const dir = emptyDir();
    for (const args of [
      ['redner'],
      ['render', '--drry-run'],
      ['render', '-o', 'xml'],
      ['profiles', 'show'],
      ['completion', 'tcsh'],
      ['render', '--set', 'x'],
      ['config'],
    ]) {
      expect([args, bootstrap(dir, ...args).status]).toEqual([args, 64]);
    }
    expect(bootstrap(dir, 'redner').stderr).toContain('render');
  });

  test('global options are accepted in any position', () => {
    const dir = clusterDir(newFile(THREE));
    for (const args of [
      ['-q', 'config', 'validate'],
      ['config', '-v', 'validate'],
      ['config', 'validate', '--no-color', '--quiet', '--verbose'],
    ]) {
      expect([args, bootstrap(dir, ...args).status]).toEqual([args, 0]);
    }
  });

  test('help prints the help of a command, and fails for unknown ones', () => {
    const dir = emptyDir();
    const helpText = bootstrapProcess(dir, 'config', 'show', '--help').stdout;
    expect(bootstrap(dir, 'help', 'config', 'show').stdout).toBe(helpText);
    const ran = bootstrap(dir, 'help', 'redner');
    expect([ran.status, ran.stdout, ran.stderr]).toEqual([
      64,
      '',
      'error: unknown command "redner"\n  did you mean "render"?\n',
    ]);
    expect(bootstrap(dir, 'render', '--drry-run').stderr).toContain('bootstrap render --help');
  });

  test('with -o json an error is printed to stdout as {error}', () => {
    const missing = bootstrap(emptyDir(), 'render', '-o', 'json');
    expect(missing.status).toBe(64);
    expect(JSON.parse(missing.stdout).error).toMatchObject({ code: 'usage', hint: expect.stringContaining('init') });
    const wrong = bootstrap(clusterDir(newFile(`${THREE}\nimageRepositry: x`)), 'config', 'show', '--output=json');
    expect(JSON.parse(wrong.stdout).error).toMatchObject({
      code: 'cluster-file',
      faults: [{ path: 'spec.imageRepositry', file: 'cluster.yaml' }],
    });
    expect(wrong.stderr).toContain('unknown field');
    const option = bootstrap(emptyDir(), 'render', '--drry-run', '-ojson');
    expect(JSON.parse(option.stdout).error.code).toBe('usage');
    expect(bootstrap(emptyDir(), 'render', '-o', 'text').stdout).toBe('');
  });

  test('a full disk, a deleted directory and a file instead of a directory are reported in one line', () => {
    const shell = (command: string) =>
      spawnSync('bash', ['-c', command, 'bash', process.execPath, BOOTSTRAP], { cwd: emptyDir(), encoding: 'utf8' });
    for (const args of ['config schema', '--help']) {
      const full = shell(`"$1" "$2" ${args} >/dev/full`);
      expect([full.status, full.stderr]).toEqual([1, 'error: cannot write to stdout: no space left on device\n']);
    }
    const gone = shell('mkdir gone; cd gone; rmdir ../gone; "$1" "$2" render');
    expect([gone.status, gone.stderr]).toEqual([
      1,
      expect.stringContaining('error: the working directory has been deleted'),
    ]);
    const notOne = shell('touch f; "$1" "$2" render --dir f');
    expect([notOne.status, notOne.stderr]).toEqual([64, 'error: --dir f: is not a directory\n']);
  });

  test('a closed pipe is not an error', () => {
    const ran = spawnSync(
      'bash',
      ['-c', `set -o pipefail; "${process.execPath}" "${BOOTSTRAP}" config schema | head -c 1 >/dev/null`],
      { encoding: 'utf8' },
    );
    expect(ran.stderr).toBe('');
  });

  test('binary, huge and unreadable cluster files are reported in one line', () => {
    for (const [content, says] of [
      [Buffer.from([0x7f, 0x45, 0x4c, 0x46, 0, 0xff]), 'is not valid UTF-8 text'],
      [Buffer.from('a: b\0c\n'), 'NUL byte'],
      [Buffer.alloc(10 * 1024 * 1024, 'a'), '10 MiB'],
      [Buffer.from(''), 'must be a map with apiVersion, kind and spec'],
    ] as const) {
      const dir = emptyDir();
      writeFileSync(join(dir, 'cluster.yaml'), content);
      const ran = bootstrap(dir, 'render');
      expect([ran.status, ran.stdout]).toEqual([65, '']);
      expect(ran.stderr).toContain(says);
      expect(ran.stderr).not.toMatch(/^\s+at /m);
    }
  });

  /** The script for a shell, in a file. */
  const completion = (shell: Tool): string => {
    const path = join(emptyDir(), shell);
    writeFileSync(path, bootstrap(emptyDir(), 'completion', shell).stdout);
    return path;
  };

  /** With `bootstrap` in its PATH, as the scripts need it. */
  const inShell = (shell: Tool, script: string): string => {
    const folder = emptyDir();
    symlinkSync(BOOTSTRAP, join(folder, 'bootstrap'));
    const env = { ...process.env, PATH: `${folder}:${process.env['PATH']}` };
    return execFileSync(shell, ['-c', script], { encoding: 'utf8', env });
  };

  test.runIf(needTool('bash'))('the completion for bash suggests commands and options', () => {
    const path = completion('bash');
    const complete = (line: string) =>
      inShell(
        'bash',
        `source ${path}; COMP_WORDS=(${line} ""); COMP_CWORD=$((\${#COMP_WORDS[@]} - 1)); _bootstrap; printf '%s\\n' "\${COMPREPLY[@]}"`,
      ).split('\n');
    expect(complete('bootstrap')).toEqual(expect.arrayContaining(['init', 'render', 'config', '--no-color']));
    expect(complete('bootstrap config')).toEqual(expect.arrayContaining(['validate', 'show', 'schema']));
    expect(complete('bootstrap init --profile')).toEqual(expect.arrayContaining(['ha', 'single']));
    expect(complete('bootstrap profiles show')).toEqual(expect.arrayContaining(['ha', 'small']));
    expect(complete('bootstrap render --node')).toEqual(['', '']);
  });

  test.runIf(needTool('shellcheck'))('ShellCheck finds no problems in the completion for bash', () => {
    execFileSync('shellcheck', [completion('bash')]);
  });

  test.runIf(needTool('zsh'))('zsh accepts its completion script', () => {
    execFileSync('zsh', ['-n', completion('zsh')]);
  });

  test.runIf(needTool('fish'))('the completion for fish suggests commands and options', () => {
    const path = completion('fish');
    execFileSync('fish', ['-n', path]);
    const complete = (line: string) => inShell('fish', `source ${path}; complete -C '${line}'`);
    expect(complete('bootstrap -q config ')).toMatch(/^validate\t/m);
    expect(complete('bootstrap profiles show ')).toMatch(/^small$/m);
    expect(complete('bootstrap render -o ')).toMatch(/^yaml$/m);
  });
});
