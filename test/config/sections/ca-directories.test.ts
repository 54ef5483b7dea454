import { describe, expect, test } from 'vitest';
import { clusterOf, diagnosticsOf, file, THREE } from '../../support/spec.ts';

const LINK = '/etc/ssl/certs/corp.pem';
const FLAG = `apiServer: {extraArgs: {oidc-ca-file: ${LINK}}}`;
const withSpec = (...lines: readonly string[]) => file([THREE, ...lines].join('\n'));

describe('a file in /etc/ssl/certs, which is a link into /usr on Debian,', () => {
  test('has its target mounted on machines with a package manager', () => {
    const text = withSpec(FLAG, 'packages: {}');
    expect(clusterOf(text).hostCACertDirs).toContain('/usr/local/share/ca-certificates');
    expect(diagnosticsOf(text)).toEqual([]);
  });

  test.each([
    FLAG,
    `controllerManager: {extraEnvs: [{name: SSL_CERT_FILE, value: ${LINK}}]}`,
    `files: [{path: /etc/kubernetes/hook/config, content: "certificate-authority: ${LINK}"}]`,
  ])('gets a warning if /usr may be read-only: %s', (line) => {
    expect(clusterOf(withSpec(line)).hostCACertDirs.join()).not.toContain('/usr');
    expect(diagnosticsOf(withSpec(line))).toEqual([
      expect.stringMatching(/^warning: .*corp\.pem.*spec\.hostCACertDirs/),
    ]);
  });

  test.each([
    `${FLAG}\nhostCACertDirs: []`,
    `${FLAG}\nfiles: [{path: ${LINK}, content: a}]`,
    FLAG.replace('corp.pem', 'ca-certificates.crt'),
  ])('gets no warning if it is not a link, or the directories are set: %j', (lines) => {
    expect(diagnosticsOf(withSpec(lines))).toEqual([]);
  });
});
