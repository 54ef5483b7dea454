import { spawnSync } from 'node:child_process';
import { copyFileSync, existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { expect, test } from 'vitest';
import { bootstrap, emptyDir, HA_OPTIONS } from '../support/cli.ts';
import { leftOut } from '../support/tools.ts';

// @module-tag slow: 5 s

interface Sarif {
  readonly runs: readonly {
    readonly tool: { readonly driver: { readonly rules: readonly { readonly id: string }[] } };
    readonly results: readonly {
      readonly ruleId: string;
      readonly level: string;
      readonly locations: readonly {
        readonly physicalLocation: {
          readonly artifactLocation: { readonly uri: string };
          readonly region: { readonly startLine: number };
        };
      }[];
    }[];
  }[];
}

test('audit reports failed checks, the line that causes them and the solution, for users, CI and code scanners', () => {
  const dir = emptyDir();
  expect(bootstrap(dir, 'init', ...HA_OPTIONS, '--set', 'spec.apiServer.extraArgs.audit-log-maxage=7').status).toBe(0);

  const { status, stdout } = bootstrap(dir, 'audit');
  expect(status).toBe(2);
  expect(stdout).toContain(`fail    1.2.17  kube-apiserver: the audit log is kept for 30 days
        found   --audit-log-maxage=7
        because set in the cluster file: cluster.yaml:`);
  expect(stdout).toContain('        to pass set spec.apiServer.extraArgs.audit-log-maxage to 30 or more\n');
  expect(stdout).toMatch(/enable-admission-plugins to\s+NodeRestriction,DenyServiceExternalIPs\n/);
  expect(stdout).toMatch(/3 nodes: 11 failed, 11 with warnings, 7 to check\nmanually, 66 passed/);
  expect(stdout).toContain('`bootstrap audit --profile ha,hardened`');
  expect(stdout.split('\n').filter((line) => line.length > 80)).toEqual([]);

  // what is set for one node is reported for that node
  const one = bootstrap(dir, 'audit', '--set', 'spec.nodes[1].apiServer.extraArgs.profiling=false');
  expect(one.stdout).toContain('fail    1.2.15  cp1 and cp3: kube-apiserver: profiling is off\n');
  // and so is another line that says the same
  const same = bootstrap(dir, 'audit', '--set', 'spec.nodes[1].apiServer.extraArgs.audit-log-maxage=7');
  expect(same.stdout).toContain('fail    1.2.17  cp1 and cp3: ');
  expect(same.stdout).toContain('fail    1.2.17  cp2: ');
  expect(bootstrap(dir, 'audit', '--node', 'cp9').status).toBe(64);
  const skipped = bootstrap(
    dir,
    'audit',
    '--profile',
    'ha,hardened',
    '--set',
    'spec.apiServer.extraArgs.profiling=true',
    '--skip',
    '1.2.15',
    '--skip',
    '1.2.17',
  );
  expect([skipped.status, skipped.stdout.includes('fail')]).toEqual([0, false]);
  expect(bootstrap(dir, 'audit', '--skip', '1.1.1.2').status).toBe(64);

  const sarif = JSON.parse(bootstrap(dir, 'audit', '-o', 'sarif').stdout) as Sarif;
  const [run] = sarif.runs;
  expect(run?.tool.driver.rules).toHaveLength(97);
  const kept = run?.results.find(({ ruleId }) => ruleId === '1.2.17');
  expect(kept?.level).toBe('error');
  const place = kept?.locations[0]?.physicalLocation;
  expect(place?.artifactLocation.uri).toBe('cluster.yaml');
  expect(place?.region.startLine).toBeGreaterThan(5);

  // what comes with the program lies in nobody's repository
  const strict = JSON.parse(bootstrap(dir, 'audit', '--profile', 'ha,hardened', '-o', 'sarif').stdout) as Sarif;
  const pulling = strict.runs[0]?.results.find(({ ruleId }) => ruleId === '1.2.11');
  expect(pulling?.locations[0]?.physicalLocation.artifactLocation.uri).toBe('cluster.yaml');

  // as it is checked out of git
  for (const name of ['pki', 'nodes', 'admin.conf', 'super-admin.conf'])
    rmSync(join(dir, name), { recursive: true, force: true });
  expect(bootstrap(dir, 'audit').stdout).toBe(stdout);
  expect(existsSync(join(dir, 'pki'))).toBe(false);

  const junit = join(dir, 'audit.xml');
  writeFileSync(junit, bootstrap(dir, 'audit', '-o', 'junit').stdout);
  const script = `
import sys, xml.etree.ElementTree as tree
for suite in tree.parse(sys.argv[1]).getroot():
  print(suite.get('name'), suite.get('tests'), len(suite.findall('testcase')), suite.get('failures'), len(suite.findall('testcase/failure')))`;
  const read = spawnSync('/usr/bin/python3', ['-c', script, junit], { encoding: 'utf8' });
  if (read.error) leftOut('install python3 for the report of audit as a parser of XML reads it');
  else expect(read.stdout).toBe('cp1 97 97 11 11\ncp2 97 97 11 11\ncp3 97 97 11 11\n');
});

test('audit and init report an etcd that trusts the cluster CA', () => {
  const [source, dir] = [emptyDir(), emptyDir()];
  expect(bootstrap(source, 'init', ...HA_OPTIONS).status).toBe(0);
  for (const name of ['ca.crt', 'ca.key']) copyFileSync(join(source, 'pki', name), join(source, 'pki/etcd', name));
  const { status, stderr } = bootstrap(dir, 'init', ...HA_OPTIONS, '--pki', join(source, 'pki'));
  expect(status).toBe(0);
  expect(stderr).toContain('pki/etcd/ca.crt: etcd trusts the cluster CA: every kubelet can read and change all');
  expect(bootstrap(dir, 'audit').stdout).toMatch(/^warn +2\.7 /m);
});

test('audit checks kube-proxy as rendered from a custom template', () => {
  const dir = emptyDir();
  expect(bootstrap(dir, 'init', ...HA_OPTIONS).status).toBe(0);
  const own = join(dir, 'templates/cluster/kube-proxy.yaml.hbs');
  mkdirSync(dirname(own), { recursive: true });
  const text = readFileSync(new URL('../../templates/cluster/kube-proxy.yaml.hbs', import.meta.url), 'utf8');
  writeFileSync(own, text.replace('    kind: KubeProxy', '    metricsBindAddress: 0.0.0.0:10249\n    kind: KubeProxy'));
  expect(bootstrap(dir, 'audit').stdout).toMatch(/^fail +4\.3\.1 .*\n +found +metricsBindAddress: 0\.0\.0\.0:10249$/m);
});
