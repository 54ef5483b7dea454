import { expect, test } from 'vitest';
import { keyIdOf } from '../../../src/clients/service-account-tokens.ts';
import { beginJournal } from '../../../src/pki/rotation/journal.ts';
import { openPlainStore } from '../../../src/pki/store.ts';
import { publicKeyOf, publicPem } from '../../../src/pki/x509/keys.ts';
import type { RotationRun } from '../../../src/workflows/rotation/context.ts';
import { acceptsTokenKey } from '../../../src/workflows/rotation/service-account.ts';
import { listsServer } from '../../support/api-lists.ts';
import { generateKey } from '../../support/keys.ts';
import { temporaryDirectory } from '../../support/pki-tools.ts';

test('without the old private key, the published keys show whether an API server accepts its tokens', async () => {
  const [old, fresh] = [await generateKey('ECDSA-P256'), await generateKey('ECDSA-P256')];
  const store = openPlainStore(temporaryDirectory());
  await store.write([
    { path: 'sa.pub', content: publicPem(old) },
    { path: 'rotation/new/sa.key', content: fresh },
  ]);
  const context = { run: { store } as RotationRun, journal: beginJournal(['service-account'], new Date()) };

  const server = await listsServer();
  const withPublished = (status: number, ...keys: readonly (typeof old)[]) => {
    const text = JSON.stringify({ keys: keys.map((key) => ({ kid: keyIdOf(publicKeyOf(key)) })) });
    server.texts.set('/openid/v1/jwks', { status, text });
    return acceptsTokenKey(server.api, context, 'old');
  };
  expect(await withPublished(200, old, fresh)).toBe(true);
  expect(await withPublished(200, fresh)).toBe(false);
  expect(await withPublished(404)).toBeUndefined();
});
