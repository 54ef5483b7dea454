import { defineConfig } from 'vitest/config';
import { unitFiles } from './selection.ts';
import all from './vitest.config.ts';

/** For `npm run test:unit` and `npm run test:watch`, which need no build. */
export default defineConfig({
  test: { ...all.test, include: [...unitFiles()], globalSetup: [], reporters: ['dot'] },
});
