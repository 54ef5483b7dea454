import { mkdirSync, mkdtempSync, realpathSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { delimiter, join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { processIo } from '../../src/cli/io.ts';
import { plainText, suggest, suggestLine } from '../../src/util/advice.ts';

/** Fills the clipboard, paints a green "ok" over the line, and turns the direction of writing. */
const EVIL = '\x1b]52;c;ZXZpbA==\x07\r\x1b[2K\x9b32mok\x1b[0m\u202e';
const HARMLESS = '\\u001b]52;c;ZXZpbA==\\u0007\\u000d\\u001b[2K\\u009b32mok\\u001b[0m\\u202e';

function terminal({
  isTTY = true,
  started = {},
  ...flags
}: {
  readonly isTTY?: boolean;
  readonly color?: boolean;
  readonly started?: Partial<Pick<NodeJS.Process, 'argv' | 'env'>>;
} = {}) {
  const written: (string | Buffer)[] = [];
  const stream = { isTTY, columns: 80, write: (text: string | Buffer) => written.push(text) > 0 };
  const place = {
    stdin: stream,
    stdout: stream,
    stderr: stream,
    argv: [],
    env: {},
    ...started,
  } as unknown as NodeJS.Process;
  return { io: processIo(flags, place), printed: () => written.splice(0).join('') };
}

test('control characters in texts are escaped on a terminal', () => {
  const { io, printed } = terminal();
  for (const say of [io.out, io.err, io.note]) {
    say(`cp1: ${EVIL}\n\tnext`);
    expect(printed()).toBe(`cp1: ${HARMLESS}\n\tnext\n`);
  }
  io.progress(EVIL);
  expect(printed()).toBe(`\r\x1b[K${HARMLESS}`);
  io.document(Buffer.from(EVIL));
  expect(printed()).toBe(HARMLESS);
});

test('only colours of this program are printed', () => {
  const { io, printed } = terminal();
  io.err(`${io.color.red('error:')} ${EVIL} ${io.color.bold(EVIL)}`);
  expect(printed()).toBe(`\x1b[31merror:\x1b[39m ${HARMLESS} \x1b[1m${HARMLESS}\x1b[22m\n`);
  const plain = terminal({ color: false });
  plain.io.err(plain.io.color.red(EVIL));
  expect(plain.printed()).toBe(`${HARMLESS}\n`);
});

test('suggested commands work as printed, even if the program is not on the PATH yet', () => {
  const folder = mkdtempSync(join(tmpdir(), 'bootstrap-test-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  const argv = ['/usr/bin/node', join(process.cwd(), 'dist/bootstrap.cjs'), 'init'];
  const text = [
    `what bootstrap has made: run ${suggest('cd prod && bootstrap plan')}, ${suggest('sudo bootstrap apply')} or ${suggest('less bootstrap (1)')}`,
    'Next',
    `  Check its health:  ${suggestLine('bootstrap status')}   what bootstrap reports`,
  ].join('\n');
  const away = terminal({ started: { argv, env: { PATH: folder } } });
  away.io.result({}, () => text);
  expect(away.printed()).toBe(
    `${plainText(text).replaceAll(/bootstrap (?=plan|apply|status)/g, 'node dist/bootstrap.cjs ')}\n`,
  );
  symlinkSync(join(process.cwd(), 'dist/bootstrap.cjs'), join(folder, 'bootstrap'));
  const onPath = terminal({ started: { argv, env: { PATH: folder } } });
  onPath.io.note(text);
  expect(onPath.printed()).toBe(`${plainText(text)}\n`);
});

test('suggested commands start with the name that the user typed', () => {
  const folder = realpathSync(mkdtempSync(join(tmpdir(), 'bootstrap-test-')));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  const program = join(process.cwd(), 'dist/bootstrap.cjs');
  const bin = join(folder, 'node_modules/.bin');
  mkdirSync(bin, { recursive: true });
  for (const link of ['bootstrap-kubernetes', 'kb', 'node_modules/.bin/bootstrap'])
    symlinkSync(program, join(folder, link));
  // a different program, such as that of the CSS framework
  writeFileSync(join(folder, 'bootstrap'), '');
  const suggested = (script: string, ...path: readonly string[]) => {
    const { io, printed } = terminal({
      started: { argv: ['/usr/bin/node', script], env: { PATH: path.join(delimiter) } },
    });
    io.note(`run ${suggest('bootstrap plan')}`);
    return printed();
  };
  expect(suggested(join(folder, 'bootstrap-kubernetes'), folder)).toBe('run `bootstrap-kubernetes plan`\n');
  expect(suggested(join(folder, 'kb'), folder)).toBe('run `kb plan`\n');
  expect(suggested(join(folder, 'kb'), bin)).toBe(`run \`${join(folder, 'kb')} plan\`\n`);
  expect(suggested(join(bin, 'bootstrap'), bin, folder)).toBe('run `npx bootstrap plan`\n');
  expect(suggested(program, folder)).toBe('run `node dist/bootstrap.cjs plan`\n');
});

test('data and documents are printed unchanged', () => {
  const { io, printed } = terminal({ isTTY: false });
  io.out(JSON.stringify({ [EVIL]: EVIL }, null, 2));
  expect(JSON.parse(printed())).toEqual({ [EVIL]: EVIL });
  io.document(Buffer.from(EVIL));
  expect(printed()).toBe(EVIL);
});

test('a command in the text of a user is printed as it is, and only suggested ones select the cluster', () => {
  const printed: string[] = [];
  const stream = { write: (text: string) => printed.push(text) };
  const proc = { stdout: stream, stderr: stream, env: {}, argv: [] } as never;

  processIo({ dir: 'prod' }, proc).note(
    `+ # see \`bootstrap plan\` and docs/guides/certs.md; run ${suggest('bootstrap plan | less')}`,
  );
  processIo({ dir: 'prod', output: 'json' }, proc).result({ hint: suggest('bootstrap plan') }, () => '');

  expect(printed[0]).toBe(
    '+ # see `bootstrap plan` and docs/guides/certs.md; run `bootstrap plan --dir prod | less`\n',
  );
  expect(JSON.parse(printed[1] ?? '')).toEqual({ hint: '`bootstrap plan`' });
});
