/** The parts of @noble/curves that are used, as a chunk of the bundle that is loaded only when needed. */
export { p256, p384, p521 } from '@noble/curves/nist.js';
