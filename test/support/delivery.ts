// For the tests of other folders that imitate the reports of nodes.
export { checkCopy } from '../../src/workflows/delivery/check-copy.ts';
export type { NodeReport } from '../../src/workflows/delivery/reports.ts';
export * as reports from '../../src/workflows/delivery/reports.ts';
