import { execFileSync } from 'node:child_process';
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

/** With characters that need quoting in TOML, a shell or a login. */
export const LOGIN = { user: 'pull', password: 'pa"ss:w0rd$ x' } as const;
/** From `htpasswd -nbB -C 4`. */
const HTPASSWD = 'pull:$2y$04$aM19kMG0WMFA/aA1Oi9ztuuVsHyBFKgRDezE1GqQkhaC.qx5VZZH.\n';

/** Creates `ca.crt`, and a server certificate of that CA. @param names such as `DNS:harbor.test,IP:10.99.0.1` */
export function makeRegistryCertificates(dir: string, names: string): void {
  mkdirSync(dir, { recursive: true });
  const request = 'openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2';
  const script = `${request} -subj /CN=company -keyout ca.key -out ca.crt
    ${request} -subj /CN=registry -CA ca.crt -CAkey ca.key -addext "subjectAltName=$1" -keyout tls.key -out tls.crt`;
  execFileSync('sh', ['-ec', script, 'sh', names], { cwd: dir, stdio: 'pipe' });
}

interface RegistryOptions {
  readonly name: string;
  readonly address: string;
  readonly hasLogin?: boolean;
  readonly isPlain?: boolean;
}

/** @param dir with the certificates. @returns the command that starts Debian's docker-registry */
export function registryCommand(dir: string, { name, address, hasLogin, isPlain }: RegistryOptions): readonly string[] {
  writeFileSync(join(dir, 'htpasswd'), HTPASSWD);
  const config = {
    version: 0.1,
    log: { level: 'error', accesslog: { disabled: true } },
    storage: { filesystem: { rootdirectory: join(dir, name) } },
    http: { addr: address, ...(!isPlain && { tls: { certificate: join(dir, 'tls.crt'), key: join(dir, 'tls.key') } }) },
    ...(hasLogin && { auth: { htpasswd: { realm: 'company', path: join(dir, 'htpasswd') } } }),
  };
  writeFileSync(join(dir, `${name}.yml`), JSON.stringify(config));
  return ['docker-registry', 'serve', join(dir, `${name}.yml`)];
}
