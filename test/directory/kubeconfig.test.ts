import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { readKubeconfig, unusedProxy } from '../../src/directory/kubeconfig.ts';
import { emptyDir } from '../support/cli.ts';

const CONFIG = `current-context: a
contexts: [{name: a, context: {cluster: a, user: a}}]
clusters:
  - name: a
    cluster:
      server: https://api.example.com:6443
      certificate-authority-data: Y2E=
users: [{name: a, user: {client-certificate-data: Y3J0, client-key-data: a2V5}}]
`;

function read(text: string | Buffer) {
  const file = join(emptyDir(), 'config');
  writeFileSync(file, text);
  return readKubeconfig(file, 'config');
}

test('a kubeconfig can have any encoding that kubectl reads', () => {
  const { server, ca, cert } = read(Buffer.from(`\ufeff${CONFIG}`, 'utf16le'));
  expect([server, ca, cert]).toEqual(['https://api.example.com:6443', 'ca', 'crt']);
  expect(() => read(CONFIG.replace('server: ', 'server:\u00a0'))).toThrow('config:6:14: contains a no-break space');
});

test('proxy-url is rejected instead of ignored', () => {
  const text = CONFIG.replace('server:', 'proxy-url: http://proxy:3128\n      server:');
  expect(() => read(text)).toThrow('config: proxy-url is not supported');
});

test('a proxy in the environment is reported, unless it is not for this host', () => {
  const warningFor = (host: string, exceptions = '') =>
    unusedProxy(host, { HTTPS_PROXY: 'http://proxy', NO_PROXY: exceptions });
  expect(warningFor('api.example.com')).toBe(
    'HTTPS_PROXY is not supported: bootstrap connects to api.example.com directly',
  );
  expect(warningFor('api.example.com', 'other.com, 10.0.0.0/8')).toBeDefined();
  for (const exceptions of ['*', 'example.com', '.example.com', 'a,API.example.com'])
    expect(warningFor('api.example.com', exceptions), exceptions).toBeUndefined();
  expect(warningFor('10.1.2.3', 'a, 10.0.0.0/8')).toBeUndefined();
  expect(warningFor('127.0.0.1')).toBeUndefined();
  expect(unusedProxy('api.example.com', {})).toBeUndefined();
});
