export { nodeFaults, readNodes } from '../../../workflows/init/new-node.ts';
