import { gunzipSync, gzipSync } from 'node:zlib';
import type { RenderedCluster } from '../../../directory/cluster-directory.ts';
import {
  desiredSettings,
  type InstalledSettings,
  parseSettings,
  settingsData,
} from '../../../directory/records/installed-settings.ts';
import { formatHostPort } from '../../../kubernetes/values/addresses.ts';
import { isIrreplaceable } from '../../../pki/irreplaceable.ts';
import { hasApi, machinesPlace } from '../../../render/view/common.ts';
import { type Json, parseJson, textAt } from '../../../util/json.ts';

/**
 * Encodes the settings of a cluster's first machines as one word. A later `user-data --compare` gets it back, and checks that new
 * machines still fit the running ones.
 */

/** What the machines of a cluster were created with. The caller stores it, for example in Terraform's state. */
export interface FirstSettings extends InstalledSettings {
  /** `host:port` of the API, for the machines. */
  readonly endpoint: string;
}

export const endpointOf = ({ config: { cluster } }: RenderedCluster): string => formatHostPort(machinesPlace(cluster));

/**
 * The {@link FirstSettings} of machines from these files, as one word without secrets.
 * @returns undefined without an API server, or if a key is not saved yet, because the machines would get a different one
 */
export function encodeSettings(source: RenderedCluster): string | undefined {
  if (!hasApi(source.config.cluster) || source.rendered.unsaved.some(isIrreplaceable)) return undefined;
  const data = { ...settingsData(desiredSettings(source), source), endpoint: endpointOf(source) };
  return gzipSync(JSON.stringify(data)).toString('base64');
}

const MAX_BYTES = 64 * 1024 * 1024;

/** The reverse of {@link encodeSettings}; undefined for any other text. */
export function decodeSettings(text: string): FirstSettings | undefined {
  let data: Json | undefined;
  try {
    data = parseJson(gunzipSync(Buffer.from(text, 'base64'), { maxOutputLength: MAX_BYTES }).toString());
  } catch {
    return undefined;
  }
  const settings = parseSettings(data);
  return settings && { ...settings, endpoint: textAt(data, 'endpoint') };
}
