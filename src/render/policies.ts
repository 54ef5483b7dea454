import type { ClusterNode } from '../config/cluster.ts';
import { minorFacts } from '../kubernetes/facts.ts';
import type { JsonMap } from '../util/json.ts';
import type { NodeInput } from './context.ts';
import { argValue } from './flag-use.ts';
import { POLICIES } from './layout.ts';
import { fillAndParse } from './parse.ts';
import type { TemplateName } from './template/template.ts';

/** A policy file of kube-apiserver on the node. */
export interface Policy {
  readonly path: string;
  readonly data: JsonMap;
}

/** By the flag with the path of the file. */
const TEMPLATES = {
  'admission-control-config-file': 'policy/admission.yaml',
  'audit-policy-file': 'policy/audit.yaml',
  'authentication-config': 'policy/authentication.yaml',
} as const satisfies Readonly<Record<string, TemplateName>>;

/**
 * The policy files of a node and their templates: those that a flag of its kube-apiserver refers to, unless the user installs a
 * different file there.
 */
export function policyTemplates({ role, apiServer, files }: ClusterNode): ReadonlyMap<string, TemplateName> {
  if (role !== 'control-plane') return new Map();
  const named = Object.entries(TEMPLATES).flatMap(([flag, template]) => {
    const path = `${POLICIES}/${template.replace('policy/', '')}`;
    const isOwn = argValue(apiServer.extraArgs, flag) === path && !files.some((file) => file.path === path);
    return isOwn ? [[path, template] as const] : [];
  });
  return new Map(named);
}

/** The rendered documents. @throws BootstrapError `cluster-file` if a template of the user cannot be filled */
export function policiesOf(input: NodeInput): readonly Policy[] {
  return [...policyTemplates(input.node)].map(([path, template]) => ({
    path,
    data: fillAndParse(input, template, viewOf(input)),
  }));
}

function viewOf({ cluster }: NodeInput): object {
  // do not include workers: a change of their static pods would restart all API servers
  return {
    apiVersion: minorFacts(cluster.version.minor).authenticationConfigVersion,
    kubelets: cluster.controlPlaneNodes.map(({ name }) => `system:node:${name.toLowerCase()}`).sort(),
  };
}
