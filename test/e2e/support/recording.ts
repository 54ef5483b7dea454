import xterm from '@xterm/headless';

/** Output of a program, with its time. */
export interface Written {
  /** Seconds since the previous output. */
  readonly after: number;
  readonly text: string;
}

const COLUMNS = 100;
const ROWS = 32;
const CHARACTER = 8.4;
const LINE = 18;
const MARGIN = 16;
/** The colors of the terminal that the program uses. */
const COLORS: Readonly<Record<number, string>> = { 1: '#ff7b72', 2: '#7ee787', 3: '#e3b341', 6: '#79c0ff' };
/** Seconds between two frames. */
const FRAME = 0.15;
/** Seconds before it plays again. */
const PAUSE = 5;

/** A line of the terminal, with the time when it appears and the time when it changes. */
interface Shown {
  readonly row: number;
  readonly markup: string;
  readonly from: number;
  readonly until: number | undefined;
}

/**
 * Returns an SVG that plays the output repeatedly. Viewers without animation show the last frame.
 * @param label description for screen readers
 */
export async function recordingSvg(written: readonly Written[], label: string): Promise<string> {
  const terminal = new xterm.Terminal({
    cols: COLUMNS,
    rows: ROWS,
    scrollback: 10_000,
    allowProposedApi: true,
    convertEol: true,
  });
  const open = new Map<number, Shown>();
  const closed: Shown[] = [];
  const tops: { readonly at: number; readonly top: number }[] = [{ at: 0, top: 0 }];
  let now = 0;
  let seen = -FRAME;
  const look = () => {
    seen = now;
    const buffer = terminal.buffer.active;
    for (let row = 0; row < buffer.length; row++) {
      const markup = markupOf(buffer.getLine(row));
      const before = open.get(row);
      if (markup === (before?.markup ?? '')) continue;
      if (before) closed.push({ ...before, until: now });
      if (markup) open.set(row, { row, markup, from: now, until: undefined });
      else open.delete(row);
    }
    if (tops.at(-1)?.top !== buffer.baseY) tops.push({ at: now, top: buffer.baseY });
  };
  for (const { after, text } of written) {
    if (now + after - seen >= FRAME) look();
    now += after;
    await new Promise<void>((resolve) => terminal.write(text, resolve));
  }
  look();
  const end = now + PAUSE;
  const lines = [...closed, ...open.values()]
    .sort((a, b) => a.from - b.from || a.row - b.row)
    .map((line) => lineMarkup(line, end));
  const [width, height] = [COLUMNS * CHARACTER + 2 * MARGIN, ROWS * LINE + 2 * MARGIN];
  return `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 ${width} ${height}" role="img" xml:space="preserve" aria-label="${escaped(label)}">
<style>text{font:14px ui-monospace,SFMono-Regular,Menlo,Consolas,monospace;fill:#e6edf3;white-space:pre}.b{font-weight:700}.d{opacity:.6}</style>
<rect width="${width}" height="${height}" rx="8" fill="#0d1117"/>
<svg x="${MARGIN}" y="${MARGIN}" width="${width - 2 * MARGIN}" height="${ROWS * LINE}">
<g transform="translate(0 ${-(tops.at(-1)?.top ?? 0) * LINE})">${scrolling(tops, end)}
${lines.join('\n')}
</g></svg></svg>
`;
}

const escaped = (text: string) =>
  text.replaceAll('&', '&amp;').replaceAll('<', '&lt;').replaceAll('>', '&gt;').replaceAll('"', '&quot;');
const seconds = (time: number) => `${Math.round(time * 100) / 100}s`;

/** Scrolls by moving the whole text, so each line keeps its position in it. */
function scrolling(tops: readonly { readonly at: number; readonly top: number }[], end: number): string {
  if (tops.length < 2) return '';
  const times = tops.map(({ at }) => (at / end).toFixed(4)).join(';');
  const values = tops.map(({ top }) => `0 ${-top * LINE}`).join(';');
  return `<animateTransform attributeName="transform" type="translate" calcMode="discrete" dur="${seconds(end)}" repeatCount="indefinite" keyTimes="${times}" values="${values}"/>`;
}

function lineMarkup({ row, markup, from, until }: Shown, end: number): string {
  const times = [0, from, until ?? end].map((time) => (time / end).toFixed(4)).join(';');
  const shown = `<animate attributeName="visibility" values="hidden;visible;hidden" keyTimes="${times}" calcMode="discrete" dur="${seconds(end)}" repeatCount="indefinite"/>`;
  return `<text y="${row * LINE + 14}"${until === undefined ? '' : ' visibility="hidden"'}>${markup}${shown}</text>`;
}

type Line = NonNullable<ReturnType<xterm.Terminal['buffer']['active']['getLine']>>;

/** Returns the text of a line with its colors and styles, or '' for an empty line. */
function markupOf(line: Line | undefined): string {
  const runs: { style: string; text: string }[] = [];
  for (let x = 0; x < (line?.length ?? 0); x++) {
    const cell = line?.getCell(x);
    if (!cell?.getWidth()) continue;
    const color = cell.isFgPalette() ? COLORS[cell.getFgColor() % 8] : undefined;
    const marks = [cell.isBold() ? 'b' : '', cell.isDim() ? 'd' : ''].join('');
    const style = `${marks && ` class="${marks}"`}${color ? ` fill="${color}"` : ''}`;
    const last = runs.at(-1);
    if (last?.style === style) last.text += cell.getChars() || ' ';
    else runs.push({ style, text: cell.getChars() || ' ' });
  }
  const last = runs.at(-1);
  if (last) last.text = last.text.trimEnd();
  return runs
    .filter(({ text }) => text)
    .map(({ style, text }) => (style ? `<tspan${style}>${escaped(text)}</tspan>` : escaped(text)))
    .join('');
}
