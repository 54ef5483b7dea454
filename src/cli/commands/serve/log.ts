import { write } from 'node:fs';
import { setTimeout as later } from 'node:timers/promises';
import { promisify } from 'node:util';
import type { Served } from '../../../output/serve/server.ts';
import { pause } from '../../../util/concurrency.ts';
import { systemErrorCode, systemErrorReason } from '../../../util/errors.ts';

/** The access log of `bootstrap serve`. */

/** Maximum number of characters that wait to be written; further lines are dropped. */
const MAX_BUFFERED = 4 * 1024 * 1024;
/** Milliseconds until the next attempt if a pipe is full. */
const FULL_PIPE_MS = 50;
/** Maximum milliseconds to wait for the rest at exit. */
const EXIT_WAIT_MS = 1000;

/**
 * Writes a log without blocking the server: if the reader is slow or gone, or the disk is full, lines are dropped.
 * `process.stdout` would fail, block or buffer without limit.
 * @param onDropped called with the reason when lines are dropped; again only after a successful write
 */
export function logWriter(descriptor: number, onDropped: (why: string) => void) {
  let buffered = '';
  let writing: Promise<void> | undefined;
  let isDropping = false;

  const reportDrop = (why: string) => {
    if (!isDropping) onDropped(why);
    isDropping = true;
  };

  // lines that arrive during a write are written together
  const flush = async () => {
    while (buffered) {
      const lines = Buffer.from(buffered);
      buffered = '';
      try {
        await writeAll(descriptor, lines);
        isDropping = false;
      } catch (error) {
        reportDrop(systemErrorReason(error));
      }
    }
    writing = undefined;
  };

  return {
    write(text: string) {
      if (buffered.length + text.length > MAX_BUFFERED) return reportDrop('the reader is too slow');
      buffered += text;
      writing ??= flush();
    },

    /** Waits until everything is written, for at most a second. */
    async end() {
      const limit = new AbortController();
      await Promise.race([writing, pause(EXIT_WAIT_MS, limit.signal)]);
      limit.abort();
    },
  };
}

const writeSome = promisify(write);

async function writeAll(descriptor: number, content: Buffer): Promise<void> {
  let rest = content;
  while (rest.length) {
    try {
      const { bytesWritten } = await writeSome(descriptor, rest, 0, rest.length, null);
      rest = rest.subarray(bytesWritten);
    } catch (error) {
      if (systemErrorCode(error) !== 'EAGAIN') throw error;
      await later(FULL_PIPE_MS, undefined, { ref: false });
    }
  }
}

/** A line of the access log, without tokens. */
export function accessLine(format: 'text' | 'json', { at, from, method, url, answer, milliseconds }: Served): string {
  const { status, node, revision, body } = answer;
  const time = new Date(at).toISOString();
  const path = sanitize(url);
  const bytes = body.length;
  if (format === 'text')
    return `${time} ${from} ${node ?? '-'} ${sanitize(method)} ${path} ${status} ${bytes} ${revision?.slice(0, 12) ?? '-'} ${milliseconds.toFixed(1)}ms\n`;
  const duration = Math.round(milliseconds * 10) / 10;
  return `${JSON.stringify({ time, from, node, method, path, status, bytes, revision, milliseconds: duration })}\n`;
}

/** Makes text from a client safe to log: one short, printable word, without a query string, which may contain a token. */
function sanitize(text: string): string {
  const shown = text.replace(/\?.*$/s, '?…').replace(/[^\x21-\x7e\u2026]/g, '?');
  return shown.length > 200 ? `${shown.slice(0, 199)}…` : shown;
}
