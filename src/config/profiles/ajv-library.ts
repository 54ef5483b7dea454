/** Built as a separate file, which is loaded only for a profile with a schema. */
export { Ajv } from 'ajv';
export { Ajv2020 } from 'ajv/dist/2020.js';
