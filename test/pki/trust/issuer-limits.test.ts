import { spawnSync } from 'node:child_process';
import { describe, expect, it } from 'vitest';
import { bootstrap, emptyDir } from '../../support/cli.ts';
import { companyPki, IS_CA } from '../../support/company-ca.ts';
import { needTool } from '../../support/tools.ts';

const INIT = ['init', '--profile', 'single', '--node', 'cp1=192.0.2.11'];
const WARNING = 'an issuer of the cluster CA';
const names = (constraint: string) => [IS_CA, `nameConstraints=critical,${constraint}`];

/** A directory with a cluster CA below `team` and `root`. One of these has the extensions. */
function withLimit(limited: string, extensions: readonly string[]): string {
  const dir = emptyDir();
  const { issue, concat } = companyPki(dir);
  issue('root', { extensions: limited === 'root' ? extensions : [IS_CA] });
  issue('team', { by: 'root', extensions: limited === 'team' ? extensions : [IS_CA] });
  issue('own', { by: 'team' });
  concat('company/ca.crt', 'own.crt', 'team.crt', 'root.crt');
  concat('company/ca.key', 'own.key');
  return dir;
}

describe.runIf(needTool('openssl'))('the issuers of a company CA', () => {
  it.each([
    ['team', [`${IS_CA},pathlen:0`], true],
    ['team', [`${IS_CA},pathlen:1`], false],
    ['root', [`${IS_CA},pathlen:1`], true],
    ['team', names('permitted;DNS:example.com'), true],
    ['team', names('excluded;DNS:example.com'), false],
    ['root', names('permitted;IP:192.0.2.0/255.255.255.0'), true],
    ['team', [...names('permitted;dirName:company'), '[company]', 'O=Company'], true],
    ['team', [IS_CA, 'extendedKeyUsage=clientAuth'], true],
    ['team', [IS_CA, 'extendedKeyUsage=serverAuth'], false],
    ['team', [IS_CA, '1.2.3.4=critical,ASN1:NULL'], true],
  ])('cause a warning if OpenSSL rejects the API server: %s with %j', (limited, extensions, isRejected) => {
    const dir = withLimit(limited, extensions);
    const { status, stderr } = bootstrap(dir, ...INIT, '--pki', 'company');
    expect(status, stderr).toBe(0);
    const verify = ['verify', '-purpose', 'sslserver', '-CAfile', 'company/ca.crt', 'pki/nodes/cp1/apiserver.crt'];
    expect(spawnSync('openssl', verify, { cwd: dir }).status !== 0).toBe(isRejected);
    expect(stderr.match(new RegExp(`CN=\\w+, ${WARNING}`, 'g'))).toEqual(
      isRejected ? [`CN=${limited}, ${WARNING}`] : null,
    );
    expect(bootstrap(dir, 'certs', 'check').stderr.includes(WARNING)).toBe(isRejected);
  });

  it('cause a warning during a rotation to that CA', () => {
    const dir = withLimit('team', [`${IS_CA},pathlen:0`]);
    bootstrap(dir, ...INIT);
    const next = ['--new-ca', 'kubernetes=company/ca.crt', '--new-ca-key', 'kubernetes=company/ca.key'];
    bootstrap(dir, 'certs', 'rotate-ca', 'kubernetes', ...next);
    expect(bootstrap(dir, 'certs', 'check').stderr).toContain(WARNING);
  });
});
