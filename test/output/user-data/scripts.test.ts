import { expect, test } from 'vitest';
import type { Layout } from '../../../src/output/user-data/scripts.ts';
import { SCRIPTS } from '../../support/user-data-machine.ts';

/** The `case` patterns for arguments such as `source=10.244.0.0/16`. */
const argumentPatterns = (layout: Layout) => SCRIPTS.only({}, layout).install.match(/\w+=\*\)/g);

test('the packed script recognizes all arguments for firewalld', () => {
  expect(argumentPatterns('packed')).toEqual(argumentPatterns('readable'));
  expect(argumentPatterns('packed')).toContain('source=*)');
});
