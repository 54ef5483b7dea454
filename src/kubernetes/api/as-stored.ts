import { isList, isMap, type Json, sameJson } from '../../util/json.ts';
import { compareQuantities } from '../values/quantity.ts';

/** Booleans that the API omits if they are false (k8s.io/api: `omitempty`, and no pointer). For other fields, false is stored. */
const OMITTED_IF_FALSE =
  /\.(hostNetwork|hostPID|hostIPC|readOnly|stdin|stdinOnce|tty|paused|publishNotReadyAddresses)$/;
/** Maps with user-defined keys, in which an empty string is stored. */
const IN_USER_MAP = /\.(data|labels|annotations|nodeSelector|matchLabels)\./;
const QUANTITY = /\.(limits|requests)\.[^[]+$|\.sizeLimit$/;

/**
 * Whether a written value equals the stored one: the API normalizes quantities and omits empty values.
 * @param path of the field: `.spec.containers[0].tty`
 */
export function isStoredAs(live: Json | undefined, written: Json, path: string): boolean {
  if (sameJson(live, written)) return true;
  if (live !== undefined) return QUANTITY.test(path) && compareQuantities(live, written) === 0;

  // the API has not stored the field
  if (written === '') return !IN_USER_MAP.test(path);
  if (written === false) return OMITTED_IF_FALSE.test(path);
  if (isList(written)) return written.length === 0;
  if (isMap(written)) return Object.keys(written).length === 0;
  return written === null;
}
