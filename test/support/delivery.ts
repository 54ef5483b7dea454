// For the tests of other folders that imitate the reports of nodes.
export { checkCopy } from '../../src/output/script/workflow/check-copy.ts';
export type { NodeReport } from '../../src/output/script/workflow/reports.ts';
export * as reports from '../../src/output/script/workflow/reports.ts';
