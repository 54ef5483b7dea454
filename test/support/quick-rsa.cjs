// Makes 1,600 different RSA-2048 keys from 80 primes, because OpenSSL takes a fifth of a second for a key, and each cluster has one.
// Programs in their own process still get their keys from OpenSSL. In JavaScript, for program-thread.cjs.
const crypto = require('node:crypto');
const { syncBuiltinESMExports } = require('node:module');
const { promisify } = require('node:util');

const E = 65537n;
/** So many keys in a row share no prime, which gzip would find in user-data. A cluster of three nodes has 39 keys. */
const ROW = 40;
let primes = [];
let made = 0;

function primeAt(index) {
  while (!primes[index] || primes[index] % E === 1n) primes[index] = crypto.generatePrimeSync(1024, { bigint: true });
  return primes[index];
}

function nextPair() {
  if (made === ROW * ROW) [primes, made] = [[], 0];
  const [column, row] = [made % ROW, Math.floor(made / ROW)];
  made += 1;
  return [primeAt(column), primeAt(ROW + ((column + row) % ROW))];
}

function inverse(value, modulus) {
  let [r, nextR, t, nextT] = [modulus, value % modulus, 0n, 1n];
  while (nextR) [r, nextR, t, nextT] = [nextR, r % nextR, nextT, t - (r / nextR) * nextT];
  return (t + modulus) % modulus;
}

function encoded(number) {
  const hex = number.toString(16);
  return Buffer.from(hex.length % 2 ? `0${hex}` : hex, 'hex').toString('base64url');
}

function keyPair() {
  const [p, q] = nextPair();
  const d = inverse(E, (p - 1n) * (q - 1n));
  const numbers = Object.entries({ n: p * q, e: E, d, p, q, dp: d % (p - 1n), dq: d % (q - 1n), qi: inverse(q, p) });
  const key = { kty: 'RSA', ...Object.fromEntries(numbers.map(([name, number]) => [name, encoded(number)])) };
  const privateKey = crypto.createPrivateKey({ key, format: 'jwk' });
  return { privateKey, publicKey: crypto.createPublicKey(privateKey) };
}

const real = crypto.generateKeyPair;
const generate = promisify(real);
crypto.generateKeyPair = Object.assign((...args) => real(...args), {
  [promisify.custom]: async (type, options) =>
    type === 'rsa' && options.modulusLength === 2048 ? keyPair() : generate(type, options),
});
syncBuiltinESMExports();
