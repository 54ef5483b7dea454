import { startIssuer } from '../../support/issuer.ts';

/** `issuer.ts DIR USER`: runs an OIDC issuer that the hosts can reach, and prints its URL and a token of that user. */
const [dir = '', user = ''] = process.argv.slice(2);
const { url, login } = await startIssuer(dir, '10.99.0.1');
process.stdout.write(`\n${JSON.stringify({ url, token: await login(user) })}\n`);
