/** The parts of node-forge that are used, as a chunk of the bundle that is loaded only to issue certificates. */
export { default as asn1 } from 'node-forge/lib/asn1.js';
export { default as pki } from 'node-forge/lib/x509.js';
