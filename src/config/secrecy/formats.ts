import { basename } from 'node:path';
import { isNamedLikeSecret } from './names.ts';

/** Recognizes credentials by their format, regardless of the name of their setting. `secrecy.ts` makes the final decision. */

/**
 * Whether a part of a text looks randomly generated: letters and digits, or the two cases, alternate more often than in words.
 */
export function looksRandom(text: string): boolean {
  return (text.match(/[A-Za-z\d+/]{10,}|[\da-f-]{36}/g) ?? []).some((part) => {
    const withDigits = part.match(/[A-Za-z](?=\d)|\d(?=[A-Za-z])/g)?.length ?? 0;
    const ofCase = part.match(/[a-z](?=[A-Z])|[A-Z](?=[A-Z][a-z])/g)?.length ?? 0;
    const isPath = /^[a-z\d/]*\/[a-z\d/]*$/.test(part);
    return !isPath && (withDigits >= 4 || withDigits + ofCase >= part.length / 4);
  });
}

/** Patterns that are enough to identify a secret. The first capture group of each is the secret. */
const FORMATS = [
  // a password in a URL, unless a variable or a template inserts it
  /:\/\/[^\s/:@"']{0,100}:(?!\$[{(A-Z]|\{\{|<|\[secret)([^\s/@"']{1,500})@/g,
  // the value of an Authorization header
  /\bAuthorization\W{1,8}(?:Bearer|Basic|Token) +([\w.+/=~-]{4,})/gi,
  // the end of a URL with which anyone can post to Slack, Discord or Teams
  /\b(?:hooks\.slack\.com\/services|discord(?:app)?\.com\/api\/webhooks|webhook\.office\.com\/webhookb2)\/([\w@/-]{20,})/g,
  // a JSON Web Token, and the tokens of GitHub, GitLab, Vault, Slack, Tailscale and DigitalOcean
  /\b(eyJ[\w-]{8,}\.[\w-]+\.[\w-]*|(?:gh[pousr]_|github_pat_|glpat-|hv[sb]\.|xox[abp]-|tskey-|dop_v1_)[\w-]{16,})/g,
  // the hash of a password, as in htpasswd and /etc/shadow
  /(\$(?:[156y]|2[aby]|apr1|argon2id?)\$(?:[\w./=,+]+\$){1,3}[\w./+]{20,})/g,
];

/** Patterns that ordinary words can match too, so a match counts only if it looks random. */
const IF_RANDOM = [
  // after a keyword, as in the settings of FRR and strongSwan
  /\b(?:Bearer|Basic|password|secret|token|PSK) +["']?([^\s"'=:$]{10,}=*)/g,
  // a bootstrap token, and the first field of a line in the file of `--token-auth-file`
  /(?<![\w.-])([a-z\d]{6}\.[a-z\d]{16})(?![\w.-])/g,
  /^"?([^\s,":=]{10,})"?,[^\s,]+,[^\s,]*(?:,.*)?$/gm,
];

/** `user:password` in base64, as in Docker's config.json, containerd's settings and .npmrc. */
const ENCODED_LOGIN = /(?<![a-z])auth\\?["']?\s{0,4}[:=]\s{0,4}\\?["']?([A-Za-z\d+/]{4,}={0,2})/gi;

const isLogin = (base64: string): boolean =>
  /^[!-~]*:[ -~]+\n?$/.test(Buffer.from(base64, 'base64').toString('latin1'));

/** The credentials in a text that need no name to be recognized. */
export function credentialsByFormat(text: string): readonly string[] {
  // `matchAll` copies the pattern, which takes longer than a search in the thousands of short texts without a match
  const find = (pattern: RegExp) =>
    text.search(pattern) < 0 ? [] : [...text.matchAll(pattern)].map(([, secret = '']) => secret);
  return [
    ...FORMATS.flatMap(find),
    ...IF_RANDOM.flatMap(find).filter(looksRandom),
    ...find(ENCODED_LOGIN).filter(isLogin),
  ];
}

const CREDENTIAL_FILES =
  /(?:^|\.)(?:netrc|pgpass|git-credentials|htpasswd|keytab|p12|pfx|(?<!trust.*)jks|keystore)$|^g?shadow$|^(?:ipsec\.secrets|[cp]h?ap-secrets|sasl_passwd|\.?passwd-s3fs)$/;

/**
 * A file of a type that exists only for credentials, or a single word in a file such as `token` or `luks.key`. Binary content
 * counts like a single word.
 */
export function isCredentialFile(path: string, text: string): boolean {
  const name = basename(path);
  if (CREDENTIAL_FILES.test(name)) return true;
  // the settings of `containerd.config`, as they are installed, have tables for logins and headers
  if (/containerd\/bootstrap\/3\d-user\.toml$/.test(path) && /password|authorization|token|\bauth\b/i.test(text))
    return true;

  const isNamed = isNamedLikeSecret(name.replace(/\.(?:txt|bin)$/, '')) || /(?:^|[_.-])key(?:file)?$/.test(name);
  // U+FFFD replaces the bytes that could not be decoded as text
  const isBinary = text.includes('\ufffd');
  return isNamed && (isBinary || /^\S+$/.test(text.trim()));
}

/** Whether a text has only certificates and public keys. */
export const isPublicPem = (text: string): boolean =>
  text.includes('-----BEGIN ') &&
  !text.replace(/-----BEGIN (CERTIFICATE|(?:RSA )?PUBLIC KEY)-----[^-]*-----END \1-----/g, '').trim();
