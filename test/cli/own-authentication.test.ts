import { mkdirSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { expect, test } from 'vitest';
import { parse } from 'yaml';
import { bootstrap, emptyDir } from '../support/cli.ts';
import { newFile } from '../support/spec.ts';

const CONFIGURATION = `apiVersion: apiserver.config.k8s.io/v1
kind: AuthenticationConfiguration
jwt:
- issuer: {url: "https://id.example.com", audiences: [kubernetes]}
  claimMappings: {username: {claim: email, prefix: ""}}
- issuer: {url: "https://partners.example.com", audiences: [cluster]}
  claimMappings: {username: {claim: sub, prefix: "oidc:"}}
`;

const PATH = '/etc/kubernetes/policy/authentication.yaml';
const FLAG = `extraArgs: {authentication-config: ${PATH}}`;
const VOLUME = '{name: policy, hostPath: /etc/kubernetes/policy, mountPath: /etc/kubernetes/policy, readOnly: true}';

test.each([
  ['templates/policy/authentication.yaml.hbs', `apiServer: {${FLAG}}`],
  ['authn.yaml', `apiServer: {${FLAG}, extraVolumes: [${VOLUME}]}\nfiles: [{path: ${PATH}, source: authn.yaml}]`],
])('the issuers in %s get no false warning, and a kubeconfig', (source, spec) => {
  const dir = emptyDir();
  mkdirSync(dirname(join(dir, source)), { recursive: true });
  writeFileSync(join(dir, source), CONFIGURATION);
  writeFileSync(join(dir, 'cluster.yaml'), newFile(`nodes: [{name: cp1, addresses: [192.0.2.11]}]\n${spec}`));
  const created = bootstrap(dir, 'init');
  expect(created.status, created.stderr).toBe(0);
  expect(created.stderr).not.toContain('apiVersion');

  const { status, stdout, stderr } = bootstrap(dir, 'kubeconfig', '--oidc');
  expect(status, stderr).toBe(0);
  const [first, second] = parse(stdout).users;
  expect(first.name).not.toBe(second.name);
  expect(first.user.exec.args.slice(2)).toEqual([
    '--oidc-issuer-url=https://id.example.com',
    '--oidc-client-id=kubernetes',
    '--oidc-extra-scope=email',
  ]);
  expect(second.user.exec.args).toContain('--oidc-client-id=cluster');
});
