import { at, locate } from '../../config/tree.ts';
import { errorFrom, withHint } from '../../kubernetes/problem.ts';
import { type Diagnostic, errorAt, type Located } from '../../util/errors.ts';
import { sameJson } from '../../util/json.ts';
import type { NodeInput } from '../context.ts';
import type { DraftKubelet } from '../draft-node.ts';
import { POD_SERVER_CA } from '../layout.ts';
import { templateOf, templatePlace } from '../template/template.ts';
import { podUrl } from '../view/kubelet.ts';
import { patchOfField } from './place.ts';

/** A kubelet polls only one URL. If it gets pods of spec.staticPods by URL, that is the URL of spec.serve. */
export function checkPodUrl(input: NodeInput, kubelet: DraftKubelet): readonly Diagnostic[] {
  const { config } = kubelet;
  const { cluster, node, catalogue } = input;
  const url = podUrl(cluster, node);
  if (!url) return [];

  const { authorization, ...fields } = url;
  const expected = catalogue.canonicalKubeletConfig({
    ...fields,
    staticPodURLHeader: { Authorization: [authorization] },
  }) as typeof config;

  const placeOf = (field: string): Located => {
    const path = ['kubelet', 'config', field];
    const written = at(node.blocks, path) ? locate(node.blocks, path) : startOfTemplate(input, 'kubelet/config.yaml');
    return patchOfField(node, kubelet, [field])?.at ?? written;
  };

  const overridden = Object.keys(expected).filter((field) => !sameJson(config[field], expected[field]));
  const errors = overridden.map((field) => {
    const problem = `${field} cannot be set, because ${node.name} gets pods by URL from spec.serve`;
    const isFrequency = field === 'httpCheckFrequency';
    const hint = isFrequency
      ? 'set spec.serve.httpCheckFrequency'
      : 'remove it, or set "via: file" for the pods of this node';
    return errorAt(placeOf(field), problem, hint);
  });
  return [...errors, ...checkTrust(input, kubelet)];
}

function checkTrust(input: NodeInput, { dropIn }: DraftKubelet): readonly Diagnostic[] {
  const isTrusted = [...dropIn.before, ...dropIn.after].some(
    (line) => line.startsWith('Environment=') && line.includes('SSL_CERT_DIR=') && line.includes(POD_SERVER_CA),
  );
  if (isTrusted) return [];

  const problem = withHint(
    `does not set SSL_CERT_DIR with ${POD_SERVER_CA}, so the kubelet would not trust the static pod server`,
    'copy the lines about it from the built-in template',
  );
  return [errorFrom(startOfTemplate(input, 'kubelet/20-bootstrap.conf'), problem)];
}

function startOfTemplate(input: NodeInput, name: 'kubelet/config.yaml' | 'kubelet/20-bootstrap.conf'): Located {
  return templatePlace(templateOf(input, name).file, 1, 1);
}
