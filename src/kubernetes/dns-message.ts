import { addressText, type Family } from './values/addresses.ts';

/** Encodes a DNS query and decodes its response. The caller sends them. */

/** Types of records that contain an address (RFC 1035, RFC 3596). */
const ADDRESS_TYPE = { 4: 1, 6: 28 } as const;

const HEADER_BYTES = 12;
/** After the name: type and class. */
const QUESTION_BYTES = 4;
/** Between the name and the data of a record: type, class, TTL and the length of the data. */
const RECORD_BYTES = 10;

/** A DNS query for the addresses of a name (RFC 1035, section 4.1). */
export function dnsQuery(name: string, family: Family): Buffer {
  const labels = name.split('.').flatMap((label) => [Buffer.from([label.length]), Buffer.from(label)]);
  // a fixed ID (two bytes), the flag "recursion desired", one question, and no other records
  const header = Buffer.from([0x62, 0x73, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0]);
  // the end of the name, the type, and the class IN
  const end = Buffer.from([0, 0, ADDRESS_TYPE[family], 0, 1]);
  return Buffer.concat([header, ...labels, end]);
}

const CODES = ['NOERROR', 'FORMERR', 'SERVFAIL', 'NXDOMAIN', 'NOTIMP', 'REFUSED'];

/** The addresses in a DNS response, and its code; undefined if it is not a complete response. */
export function readDnsResponse(message: Buffer) {
  try {
    const isResponse = message.readUInt8(2) & 0x80;
    if (!isResponse) return undefined;

    const code = message.readUInt8(3) & 0x0f;
    const questions = message.readUInt16BE(4);
    const answers = message.readUInt16BE(6);

    let at = HEADER_BYTES;
    for (let i = 0; i < questions; i++) at = afterName(message, at) + QUESTION_BYTES;

    const addresses: string[] = [];
    for (let i = 0; i < answers; i++) {
      at = afterName(message, at);
      const type = message.readUInt16BE(at);
      const length = message.readUInt16BE(at + 8);
      at += RECORD_BYTES + length;
      if (at > message.length) return undefined;

      const value = message.subarray(at - length, at).toString('hex');
      if (type === ADDRESS_TYPE[4] && length === 4) addresses.push(addressText(BigInt(`0x${value}`), 4));
      if (type === ADDRESS_TYPE[6] && length === 16) addresses.push(addressText(BigInt(`0x${value}`), 6));
    }
    return { code: CODES[code] ?? `code ${code}`, addresses };
  } catch (error) {
    if (error instanceof RangeError) return undefined;
    throw error;
  }
}

/** A name ends with an empty label, or with a pointer to another one (two bytes). */
function afterName(message: Buffer, start: number): number {
  let at = start;
  for (let length = message.readUInt8(at); length > 0; length = message.readUInt8(at)) {
    if (length >= 0xc0) return at + 2;
    at += length + 1;
  }
  return at + 1;
}
