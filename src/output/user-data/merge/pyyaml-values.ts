/** Decides which type and value PyYAML gives an unquoted scalar. pyyaml.ts has the rest of the parser. */

/** A plain scalar as PyYAML reads it. `type` is the name of its tag; `value` is undefined if PyYAML fails, and a date is a number. */
interface Resolved {
  readonly type: string;
  readonly value: string | number | boolean | null | undefined;
}

// from yaml/resolver.py
const TRUE = /^(?:yes|Yes|YES|true|True|TRUE|on|On|ON)$/;
const FALSE = /^(?:no|No|NO|false|False|FALSE|off|Off|OFF)$/;
const NULL = /^(?:~|null|Null|NULL|)$/;
const INTEGER = /^[-+]?(?:0b[01_]+|0[0-7_]*|0x[\da-fA-F_]+|[1-9][\d_]*(?::[0-5]?\d)*)$/;
const FLOAT = /^(?:(?:[-+]?\d[\d_]*\.|\.\d)[\d_]*(?:[eE][-+]\d+)?|[-+]?\d[\d_]*(?::[0-5]?\d)+\.[\d_]*)$/;
const NOT_FINITE = /^(?:[-+]?\.(?:inf|Inf|INF)|\.(?:nan|NaN|NAN))$/;
const DATE = /^(\d{4})-(\d\d)-(\d\d)$/;
const TIME = /^(\d{4})-(\d\d?)-(\d\d?)(?:[Tt]| +)(\d\d?):(\d\d):(\d\d)(?:\.\d*)?(?: *(?:Z|[-+](\d\d?)(?::\d\d)?))?$/;

export function resolvePlain(text: string): Resolved {
  if (TRUE.test(text) || FALSE.test(text)) return { type: 'bool', value: TRUE.test(text) };
  if (NULL.test(text)) return { type: 'null', value: null };
  if (INTEGER.test(text)) return { type: 'int', value: numberOf(text) };
  if (FLOAT.test(text)) return { type: 'float', value: numberOf(text) };
  if (NOT_FINITE.test(text)) return { type: 'float', value: Number(text.replace(/\.inf/i, 'Infinity')) };
  if (text === '=' || text === '<<') return { type: 'key', value: undefined };

  const timestamp = DATE.exec(text) ?? TIME.exec(text);
  if (!timestamp) return { type: 'str', value: text };

  const fields = timestamp.slice(1).map((field = '0') => Number(field));
  return { type: 'timestamp', value: timeOf(fields) };
}

/** YAML 1.1 numbers: `0644` is octal, and `1:30` is in base 60, so it is 90. */
function numberOf(text: string): number | undefined {
  const digits = text.replace(/^[-+]|_/g, '').replace(/^0(?=\d+$)/, '0o');
  const value = digits.split(':').reduce((sum, part) => 60 * sum + Number(part), 0);
  if (Number.isNaN(value)) return undefined;
  return text.startsWith('-') ? -value : value;
}

function timeOf([year = 0, month = 0, day = 0, hour = 0, minute = 0, second = 0, zone = 0]: readonly number[]) {
  const date = new Date(Date.UTC(year, month - 1, day, hour, minute, second));
  const isValid = year > 0 && date.getUTCMonth() === month - 1 && hour < 24 && minute < 60 && second < 60 && zone < 24;
  return isValid ? date.getTime() : undefined;
}
