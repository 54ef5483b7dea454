import { setup } from './global-setup.ts';

// The first step of `npm test`. In a fresh clone, `npm ci` has just built the program.
setup();
