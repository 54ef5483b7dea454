import { createHash } from 'node:crypto';
import { afterEach, expect, test, vi } from 'vitest';
import { forgetSecrets, hideSecrets, noteSecrets } from '../../src/util/known-secrets.ts';
import { SecretSearch } from '../../src/util/secret-search.ts';
import { bootstrapHere, clusterDir } from '../support/cli.ts';
import { clusterText } from '../support/repository.ts';

afterEach(() => {
  forgetSecrets();
  vi.restoreAllMocks();
});

test('each of 50,000 secrets is hidden', () => {
  const secrets = Array.from({ length: 50_000 }, (_, i) => createHash('sha512').update(String(i)).digest('base64'));
  noteSecrets([], secrets);
  expect(hideSecrets(`a ${secrets[0]} b "${secrets[49_999]}" c`)).toBe('a [secret] b "[secret]" c');
});

test('a secret is hidden if it is indented, quoted, cut, in base64, or begins with another one', () => {
  noteSecrets(['{\nuser: Xy12345\n}', "it's 7 Up", 'Ab12Cd34', 'Ab12Cd34Ef56Gh78Ij90', 'a b 1 C d']);
  for (const text of ['{\n    user: Xy12345\n  }', "it''s 7 Up", 'Ab12Cd34Ef56Gh78Ij90', 'QWIxMkNkMzQ=', 'a b 1 C d'])
    expect(hideSecrets(`<${text}>`)).toBe('<[secret]>');
});

test('an ordinary word is hidden only where it is a whole value', () => {
  noteSecrets(['admin']);
  expect(hideSecrets('admin.conf of admin')).toBe('admin.conf of admin');
  expect(hideSecrets('admin.conf of admin', 'asValues')).toBe('admin.conf of [secret]');
});

test('a command whose filter fails says so without the text, and exits with 70', async () => {
  const dir = clusterDir(clusterText({ values: { password: 'Hq4vXw82LmT7' } }));
  vi.spyOn(SecretSearch.prototype, 'replace').mockImplementation(() => {
    throw new SyntaxError('Invalid regular expression: /Hq4vXw82LmT7/');
  });
  const { status, stdout, stderr } = await bootstrapHere(dir, 'config', 'validate');
  expect(status).toBe(70);
  expect(stdout + stderr).toContain('the filter for secrets has failed');
  expect(stdout + stderr).not.toContain('Hq4vXw82LmT7');
});
