import type { Workspace } from '../../directory/workspace.ts';
import { packageVersion } from '../../directory/workspace.ts';
import { CIS_BENCHMARK, CIS_CHECKS } from '../../kubernetes/cis-checks.ts';
import type { Verdict } from '../../render/check/audit.ts';
import { suggest } from '../../util/advice.ts';
import type { Located } from '../../util/errors.ts';
import { count, listed } from '../../util/text.ts';
import type { AuditResult } from '../../workflows/audit.ts';
import type { TextOptions } from '../io.ts';
import { wrap } from './format.ts';

/** Formats the result of `audit`: as text, JUnit XML and SARIF. */

/** A finding with the setting that causes it, and how to fix it. */
export interface AuditLine extends AuditResult {
  /** The setting that causes the result; '' if there is none. */
  readonly reason: string;
  /** Where that setting is written, if it is in a file. */
  readonly at: Located | undefined;
  readonly remedy: string;
}

const PAINT = { pass: 'green', fail: 'red', warn: 'yellow', review: 'dim', none: 'dim' } as const;

/** Worst first. A check with different results on different nodes is counted once, with its worst result. */
const VERDICTS: readonly (readonly [Verdict, string])[] = [
  ['fail', 'failed'],
  ['warn', 'with warnings'],
  ['review', 'to check manually'],
  ['pass', 'passed'],
  ['none', 'not applicable'],
];

const isFailure = ({ verdict }: AuditLine) => verdict === 'fail';
const isProblem = ({ verdict }: AuditLine) => verdict === 'fail' || verdict === 'warn';

/**
 * The checks that fail or warn, or with `verbose` all checks, and a summary.
 * @param nodeCount how many nodes were checked
 */
export function auditText(
  lines: readonly AuditLine[],
  nodeCount: number,
  profiles: readonly string[],
  io: TextOptions,
): string {
  const shown = io.verbose ? lines : lines.filter(isProblem);
  // failures last, where they stay visible in the terminal
  const ordered = [...shown.filter((line) => !isFailure(line)), ...shown.filter(isFailure)];
  const output = ordered.map((line) => checkText(line, lines, io));
  if (output.length) output.push('');

  output.push(...wrap(`${CIS_BENCHMARK}, ${count(nodeCount, 'node')}: ${summary(lines)}`, io.columns));
  if (!profiles.includes('hardened') && lines.some(isFailure)) {
    const withHardened = [...profiles, 'hardened'].join(',');
    output.push(
      ...wrap(`${suggest(`bootstrap audit --profile ${withHardened}`)} shows the result with the profile hardened`, io),
    );
  }
  return output.join('\n');
}

function checkText(line: AuditLine, all: readonly AuditLine[], io: TextOptions): string {
  const { columns, color } = io;
  const { check, verdict, found, wanted, reason, remedy } = line;

  // node names are only shown if the result differs between nodes
  const isSame = all.filter((other) => other.check === check).length === 1;
  const where = isSame ? '' : `${listed(line.nodes)}: `;
  const head = `${verdict.padEnd(6)}  ${check.id.padEnd(6)}  `;
  const [first = '', ...more] = wrap(`${where}${subjectOf(line)}`, columns, head);
  const paint = color[PAINT[verdict]];
  const output = [`${paint(verdict)}${first.slice(verdict.length)}`, ...more];

  const addDetail = (label: string, text: string) => {
    if (text) output.push(...wrap(text, io, `        ${label.padEnd(8)}`).map(color.dim));
  };
  addDetail('found', addSpaces(found));
  addDetail('desired', addSpaces(wanted?.found ?? ''));
  addDetail('because', addSpaces(reason));
  if (verdict !== 'pass' && verdict !== 'none') addDetail('to pass', remedy);
  return output.join('\n');
}

/** Adds spaces to comma-separated flag values, so that long ones can be wrapped. Not for a remedy, whose value is copied. */
const addSpaces = (text: string) => text.replaceAll(/,(?=\S)/g, ', ');

const subjectOf = ({ check: { on, subject } }: AuditLine) =>
  on === 'node' || on === 'control-plane' ? subject : `${on}: ${subject}`;

/** `64 passed, 11 failed`: counts each check once, with its worst result. */
function summary(lines: readonly AuditLine[]): string {
  const worstFirst = VERDICTS.map(([verdict]) => verdict);
  const worst = CIS_CHECKS.map((check) => {
    const found = new Set(lines.filter((line) => line.check === check).map(({ verdict }) => verdict));
    return worstFirst.find((verdict) => found.has(verdict));
  });

  const parts: string[] = [];
  for (const [verdict, text] of VERDICTS) {
    const number = worst.filter((each) => each === verdict).length;
    if (number) parts.push(`${number} ${text}`);
  }
  return parts.join(', ');
}

/** JUnit XML for CI systems: a suite for each node, a case for each check. */
export function junitText(lines: readonly AuditLine[]): string {
  const names = [...new Set(lines.flatMap(({ nodes }) => nodes))];
  const suites = names.flatMap((node) => {
    const cases = lines.filter(({ nodes }) => nodes.includes(node));
    const countWith = (verdicts: readonly Verdict[]) =>
      cases.filter(({ verdict }) => verdicts.includes(verdict)).length;
    const skipped = countWith(['warn', 'review', 'none']);
    return [
      `  <testsuite name="${escapeXml(node)}" tests="${cases.length}" failures="${countWith(['fail'])}" errors="0" skipped="${skipped}">`,
      ...cases.map((line) => `    ${caseOf(line)}`),
      '  </testsuite>',
    ];
  });

  return [
    '<?xml version="1.0" encoding="UTF-8"?>',
    `<testsuites name="${CIS_BENCHMARK}">`,
    ...suites,
    '</testsuites>',
  ].join('\n');
}

function caseOf(line: AuditLine): string {
  const { check, verdict, found, reason, remedy } = line;
  const head = `<testcase classname="${check.on}" name="${escapeXml(`${check.id} ${check.subject}`)}"`;
  if (verdict === 'pass') return `${head}/>`;
  if (verdict !== 'fail') return `${head}><skipped message="${escapeXml(found)}"/></testcase>`;
  const text = [reason, remedy].filter(Boolean).join('\n');
  return `${head}><failure message="${escapeXml(found)}">${escapeXml(text)}</failure></testcase>`;
}

const ENTITIES: Readonly<Record<string, string>> = { '&': '&amp;', '<': '&lt;', '>': '&gt;', '"': '&quot;' };

const escapeXml = (text: string) => text.replace(/[&<>"]/g, (char) => ENTITIES[char] ?? char);

/** SARIF 2.1.0: the checks that fail or warn, each at the line of the setting that causes it, or else at the cluster file. */
export function sarifText(lines: readonly AuditLine[], { clusterFile, show, profileFolders }: Workspace): string {
  // The last profile folder is the built-in one. Its files are not the user's, so their findings point to the cluster file.
  const builtinFolder = profileFolders.at(-1)?.shown ?? '';
  const results = lines.filter(isProblem).map(({ check, verdict, found, nodes, at, remedy }) => {
    const written = at && 'place' in at.origin ? at.origin.place : undefined;
    const isInUserFile = written && !written.file.startsWith(`${builtinFolder}/`);
    const place = isInUserFile ? written : { file: show(clusterFile), line: 1, column: 1 };
    const region = { startLine: place.line, startColumn: place.column };
    return {
      ruleId: check.id,
      level: verdict === 'fail' ? 'error' : 'warning',
      message: { text: `${check.subject}: on ${listed(nodes)}, ${found}. To pass: ${remedy}` },
      locations: [{ physicalLocation: { artifactLocation: { uri: encodeURI(place.file) }, region } }],
    };
  });

  const driver = {
    name: 'bootstrap audit',
    version: packageVersion(),
    rules: CIS_CHECKS.map(({ id, subject }) => ({ id, shortDescription: { text: subject } })),
  };
  const $schema = 'https://json.schemastore.org/sarif-2.1.0.json';
  return JSON.stringify({ $schema, version: '2.1.0', runs: [{ tool: { driver }, results }] }, null, 2);
}
