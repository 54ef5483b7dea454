import { containerOf } from '../../kubernetes/api/manifest.ts';
import { isOlder, releaseOf, releaseOfImage } from '../../kubernetes/versions/version.ts';
import { certificatesAnywhere } from '../../pki/x509/certificate.ts';
import { type Diagnostic, warningAt } from '../../util/errors.ts';
import { textAt } from '../../util/json.ts';
import { asUnsafe } from '../../util/unsafe-setting.ts';
import type { DraftPod, NodeInput } from '../context.ts';

/** Settings that are valid one by one, but cannot work with the other files of their node. */
export function checkCombinations(input: NodeInput, pods: readonly DraftPod[]): readonly Diagnostic[] {
  return [...pods.flatMap((pod) => checkPinnedImage(input, pod)), ...checkEtcdClientCertificate(input)];
}

function checkPinnedImage({ cluster, node }: NodeInput, { component, data }: DraftPod): readonly Diagnostic[] {
  const patch = node.patches.findLast(({ target }) => target === component);
  if (!patch || component === 'etcd') return [];

  const image = textAt(containerOf(data, component), 'image');
  const [pinned, wanted] = [releaseOfImage(image), releaseOf(cluster.version.text)];
  if (!pinned || !wanted || !isOlder(pinned, wanted)) return [];

  const message = `keeps ${component} on an older release than spec.kubernetesVersion, ${cluster.version.text}`;
  const hint = `update ${image} in the patch; to hold it back on purpose, use a digest without a tag`;
  return [asUnsafe('older-image', component, warningAt(patch.at, message, hint))];
}

const CLIENT_AUTH = '1.3.6.1.5.5.7.3.2';
const ANY_USAGE = '2.5.29.37.0';

function checkEtcdClientCertificate({ cluster: { etcd }, node }: NodeInput): readonly Diagnostic[] {
  const file = etcd.kind === 'external' ? node.files.find(({ path }) => path === etcd.certFile) : undefined;
  const usages = certificatesAnywhere(file?.content)[0]?.x509.keyUsage;
  if (!file || !usages || usages.includes(CLIENT_AUTH) || usages.includes(ANY_USAGE)) return [];

  const message = `${file.path} is not for clients, so etcd rejects the API servers`;
  const hint = 'use a certificate with the extended key usage clientAuth';
  return [asUnsafe('etcd-client-certificate', file.path, warningAt(file.at, message, hint))];
}
