/** Lets the API server validate static pods before they are installed. */

import type { ReadingApi } from '../../clients/api-client.ts';
import { ignoreProbeError } from '../../clients/probe-error.ts';
import { mapConcurrent } from '../../util/concurrency.ts';
import { below, type JsonMap, listAt, textAt } from '../../util/json.ts';
import { oneLine } from '../../util/text.ts';
import { podNameIn } from './manifest.ts';

const POD_TEMPLATES = '/api/v1/namespaces/kube-system/podtemplates';

/** Fields whose rules depend on flags or feature gates of the API server, which the kubelet does not share. */
const DEPENDS_ON_SERVER = [
  /\.(?:privileged|procMount|seLinuxChangePolicy|hostNetwork|hostnameOverride|valueFrom)$/,
  /\.(?:restartPolicy|resizePolicy|sleep|tolerations|matchLabelKeys|hostAliases|nameservers|searches)/,
  /^spec\.resources|\.env\[\d+\]\.name$/,
  // without its feature gate, the server drops the source of a volume, and then does not find that volume
  /\.volumes\[\d+\]$|\.volumeMounts\[\d+\]\.name$/,
];

/**
 * Why the API server finds static pods invalid, each as `default/web: spec.hostname: Invalid value…`. Nothing is stored. They are
 * sent as PodTemplates: those have the same validation, but LimitRanges, quotas and webhooks for pods neither change nor deny them.
 * @param minor the minor version of the kubelets. A server of another version has other rules, so it does not judge.
 * @returns nothing for a pod that cannot be judged, for whatever reason
 */
export async function judgeByApi(
  api: Pick<ReadingApi, 'request'>,
  manifests: readonly JsonMap[],
  minor: number,
  signal: AbortSignal,
): Promise<readonly string[]> {
  const version = await api.request('GET', '/version', { signal }).catch(ignoreProbeError);
  const serverMinor = textAt(version?.body, 'emulationMinor') || textAt(version?.body, 'minor');
  if (Number.parseInt(serverMinor, 10) !== minor) return [];

  const distinct = new Map(manifests.map((manifest) => [JSON.stringify(manifest), manifest]));
  const found = await mapConcurrent([...distinct.values()], (manifest) => judgeManifest(api, manifest, signal));
  return [...new Set(found.flat())];
}

async function judgeManifest(api: Pick<ReadingApi, 'request'>, manifest: JsonMap, signal: AbortSignal) {
  const metadata = {
    labels: below(manifest, 'metadata', 'labels') ?? {},
    annotations: below(manifest, 'metadata', 'annotations') ?? {},
  };
  const body = {
    apiVersion: 'v1',
    kind: 'PodTemplate',
    metadata: { generateName: 'bootstrap-check-' },
    template: { metadata, spec: below(manifest, 'spec') ?? {} },
  };
  const request = { query: { dryRun: 'All' }, body, signal };
  const answer = await api.request('POST', POD_TEMPLATES, request).catch(ignoreProbeError);
  // policies and webhooks can respond with the reason `Invalid` too, but with other words
  if (answer?.status !== 422 || !/^PodTemplate "[^"]*" is invalid: /.test(textAt(answer.body, 'message'))) return [];

  return listAt(answer.body, 'details', 'causes').flatMap((cause) => {
    const [, field] = /^template\.(.+)/.exec(textAt(cause, 'field')) ?? [];
    if (!field || DEPENDS_ON_SERVER.some((fields) => fields.test(field))) return [];
    return oneLine(`${podNameIn(manifest)}: ${field}: ${textAt(cause, 'message')}`, 400);
  });
}
