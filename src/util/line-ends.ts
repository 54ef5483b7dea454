/** Conversions of line ends, as git makes them. latin1 keeps all other bytes. */

export const withLf = (content: Buffer): Buffer =>
  content.includes('\r\n') ? Buffer.from(content.toString('latin1').replaceAll('\r\n', '\n'), 'latin1') : content;

export const withCrlf = (content: Buffer): Buffer =>
  Buffer.from(content.toString('latin1').replace(/\r?\n/g, '\r\n'), 'latin1');
