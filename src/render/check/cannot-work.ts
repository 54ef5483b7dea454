import { containerOf } from '../../kubernetes/api/manifest.ts';
import { lastFlag } from '../../kubernetes/flags/command-line.ts';
import { readDocument } from '../../kubernetes/rules/documents.ts';
import { isOlder, releaseOf, releaseOfImage } from '../../kubernetes/versions/version.ts';
import { certificatesAnywhere } from '../../pki/x509/certificate.ts';
import { asErrorIfNew, type Diagnostic, warningAt } from '../../util/errors.ts';
import { isMap, textAt } from '../../util/json.ts';
import type { DraftPod, NodeInput } from '../context.ts';
import type { DraftKubelet } from '../draft-node.ts';
import { isWithin } from '../view/common.ts';

/** Settings that are valid one by one, but cannot work with the other files of their node. A cluster that already has them may keep them. */
export function checkCombinations(
  input: NodeInput,
  pods: readonly DraftPod[],
  kubelet: DraftKubelet | undefined,
): readonly Diagnostic[] {
  return [
    ...pods.flatMap((pod) => checkPinnedImage(input, pod)),
    ...checkEtcdClientCertificate(input),
    ...(kubelet ? checkKubeletDropIns(input, kubelet) : []),
  ].map(asErrorIfNew);
}

function checkPinnedImage({ cluster, node }: NodeInput, { component, data }: DraftPod): readonly Diagnostic[] {
  const patch = node.patches.findLast(({ target }) => target === component);
  if (!patch || component === 'etcd') return [];

  const image = textAt(containerOf(data, component), 'image');
  const [pinned, wanted] = [releaseOfImage(image), releaseOf(cluster.version.text)];
  if (!pinned || !wanted || !isOlder(pinned, wanted)) return [];

  const message = `keeps ${component} on an older release than spec.kubernetesVersion, ${cluster.version.text}`;
  return [
    warningAt(
      patch.at,
      message,
      `update ${image} in the patch; to hold it back on purpose, use a digest without a tag`,
    ),
  ];
}

const CLIENT_AUTH = '1.3.6.1.5.5.7.3.2';
const ANY_USAGE = '2.5.29.37.0';

function checkEtcdClientCertificate({ cluster: { etcd }, node }: NodeInput): readonly Diagnostic[] {
  const file = etcd.kind === 'external' ? node.files.find(({ path }) => path === etcd.certFile) : undefined;
  const usages = certificatesAnywhere(file?.content)[0]?.x509.keyUsage;
  if (!file || !usages || usages.includes(CLIENT_AUTH) || usages.includes(ANY_USAGE)) return [];

  const message = `${file.path} is not for clients, so etcd rejects the API servers`;
  return [warningAt(file.at, message, 'use a certificate with the extended key usage clientAuth')];
}

/** cmd/kubelet/app/server.go, mergeKubeletConfigurations. */
function checkKubeletDropIns({ node, catalogue }: NodeInput, { flags }: DraftKubelet): readonly Diagnostic[] {
  const directory = lastFlag(flags, 'config-dir')?.value;
  if (!directory) return [];

  return node.files.flatMap(({ path, content, isLocked, at }) => {
    if (isLocked || !isWithin(path, directory)) return [];

    const config = readDocument(content.toString());
    const isConfig = isMap(config) && config['kind'] === 'KubeletConfiguration' && config['apiVersion'];
    if (!path.endsWith('.conf'))
      return isConfig ? warningAt(at, `the kubelet skips ${path}`, 'end its name in .conf') : [];
    if (!isConfig) {
      const head = '`apiVersion: kubelet.config.k8s.io/v1beta1` and `kind: KubeletConfiguration`';
      return warningAt(at, `the kubelet does not start with ${path}`, `write YAML that begins with ${head}`);
    }

    const errors = catalogue.checkKubeletConfig(config).filter(({ severity }) => severity === 'error');
    return errors.map((each) => warningAt(at, `${path}: ${each.path.join('.')}: ${each.message}`, each.hint));
  });
}
