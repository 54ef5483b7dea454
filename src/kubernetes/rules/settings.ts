import type { Json, JsonMap } from '../../util/json.ts';
import { parseDuration } from '../values/duration.ts';
import { parseCsvRecord, parseGoBool, parseGoFloat } from '../values/go-values.ts';

/** What a rule can ask about the process that it checks: flags, feature gates and files. `render/check/rules.ts` supplies the answers. */

/** A file on the node, as far as it is known before keys and certificates exist. */
export interface KnownFile {
  readonly is: 'certificate' | 'private key' | 'public key' | 'directory' | 'other';
  /** An identifier that a certificate shares with its private key. */
  readonly pair?: string;
  /** The text of a file of the user. */
  readonly text?: string;
  /** The document, also of a rendered file without certificates and keys; undefined if it is not YAML. */
  readonly data?: Json | undefined;
}

/** What is known about a process and its node. */
export interface Known {
  /** The minor version of Kubernetes; for etcd, its own. */
  readonly minor: number;
  /** All flags, including the defaults of the templates: name → values. */
  readonly flags: ReadonlyMap<string, readonly string[]>;
  /** Finds a file by its path in the container; undefined if it does not exist, as far as is known. */
  readonly file: (path: string) => KnownFile | undefined;
  /** Whether a file does not exist, as far as is known: other tools can install files outside of /etc/kubernetes. */
  readonly isMissing: (path: string) => boolean;
  /** Whether a path is outside of all volumes of the container. */
  readonly isUnmounted?: (path: string) => boolean;
  /** Whether a feature gate is enabled, by default or explicitly. */
  readonly gate: (name: string) => boolean;
  /** The complete KubeletConfiguration. */
  readonly config: JsonMap;
  /** The number of control-plane nodes. */
  readonly controlPlane: number;
  readonly isEtcdLocal: boolean;
}

/** The settings with which a process starts. */
export type Settings = ReturnType<typeof ruleSettingsOf>;

export function ruleSettingsOf(known: Known) {
  const all = (flag: string) => known.flags.get(flag) ?? [];
  const text = (flag: string, otherwise = '') => all(flag).at(-1) ?? otherwise;
  return {
    ...known,
    /** All values of a flag that is repeated. */
    all,
    /** The last value, which takes effect; `otherwise` is the program's default. */
    text,
    /** Whether the flag is set, also to an empty value. */
    has: (flag: string) => known.flags.has(flag),
    /** Invalid numbers and durations have other findings; here they count as the default. */
    number: (flag: string, otherwise: number) => parseGoFloat(text(flag)) ?? otherwise,
    /** In milliseconds. */
    duration: (flag: string, otherwise: string) =>
      parseDuration(text(flag, otherwise)) ?? parseDuration(otherwise) ?? 0,
    isOn: (flag: string, otherwise = false) => parseGoBool(text(flag)) ?? otherwise,
    /** The items of a comma-separated list, which can also be repeated and quoted. Blanks are part of an item. */
    list: (flag: string) => all(flag).flatMap((value) => parseCsvRecord(value) ?? []),
  };
}
