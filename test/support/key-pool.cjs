// The RSA-2048 keys of one test run, because OpenSSL takes a fifth of a second for a key, and each cluster has one. In JavaScript, for
// program-thread.cjs.
const { generateKeyPairSync } = require('node:crypto');
const { appendFileSync, existsSync, mkdirSync, readFileSync, renameSync, statSync, writeFileSync } = require('node:fs');
const { tmpdir } = require('node:os');
const { join } = require('node:path');

/** So many keys in a row differ. A cluster of three nodes has 39. */
const SIZE = 128;
const DIR = join(tmpdir(), 'key-pool');
/** Its size counts the keys that the threads of this process have taken. */
const COUNTER = join(DIR, `taken-${process.pid}`);

module.exports = (algorithm) => {
  if (algorithm !== 'RSA-2048') return undefined;
  mkdirSync(DIR, { recursive: true });
  appendFileSync(COUNTER, '.');
  const file = join(DIR, `${statSync(COUNTER).size % SIZE}.key`);
  if (!existsSync(file)) {
    const { privateKey } = generateKeyPairSync('rsa', { modulusLength: 2048 });
    writeFileSync(`${file}.${process.pid}`, privateKey.export({ type: 'pkcs1', format: 'pem' }), { mode: 0o600 });
    renameSync(`${file}.${process.pid}`, file);
  }
  return readFileSync(file, 'utf8');
};
