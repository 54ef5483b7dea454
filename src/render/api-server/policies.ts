import type { Cluster, ClusterNode } from '../../config/cluster.ts';
import { at, locate } from '../../config/tree.ts';
import { minorFacts } from '../../kubernetes/versions/facts.ts';
import { placedError } from '../../util/errors.ts';
import { type JsonMap, listAt, withEntries } from '../../util/json.ts';
import type { NodeInput } from '../context.ts';
import { AUTHENTICATION_AT_START, AUTHENTICATION_CONFIG, POLICIES } from '../layout.ts';
import { argValue } from '../manifests/flag-use.ts';
import { fillAndParse } from '../template/parse.ts';
import type { TemplateName } from '../template/template.ts';

/** Renders the configuration files of kube-apiserver from `templates/policy`, such as the audit policy. */

/** A policy file of kube-apiserver on the node. */
export interface Policy {
  readonly path: string;
  readonly data: JsonMap;
}

/** The template of each policy file, by the kube-apiserver flag that refers to the file. */
export const POLICY_TEMPLATES = {
  'admission-control-config-file': 'policy/admission.yaml',
  'audit-policy-file': 'policy/audit.yaml',
  'authentication-config': 'policy/authentication.yaml',
} as const satisfies Readonly<Record<string, TemplateName>>;

/** Where the result of a template in `policy/` is installed. */
export const policyPath = (template: TemplateName): string => `${POLICIES}/${template.replace('policy/', '')}`;

/**
 * The policy files of a node and their templates: those that a flag of its kube-apiserver refers to, unless the user installs a
 * different file there.
 */
export function policyTemplates(cluster: Cluster, node: ClusterNode): ReadonlyMap<string, TemplateName> {
  const { role, apiServer, files } = node;
  if (role !== 'control-plane') return new Map();

  const referenced: TemplateName[] = Object.entries(POLICY_TEMPLATES)
    .filter(([flag, template]) => argValue(apiServer.extraArgs, flag) === policyPath(template))
    .map(([, template]) => template);
  if (podSecurityConfig(cluster, node)) referenced.push(POD_SECURITY);

  const entries = referenced.map((template) => [policyPath(template), template] as const);
  return new Map(entries.filter(([path]) => !files.some((file) => file.path === path)));
}

export const POD_SECURITY = 'policy/pod-security.yaml';

/** The path of the file for `spec.podSecurity`; '' if the node needs none, or the user has set or removed the flag. */
export function podSecurityConfig({ enforcesBaseline }: Cluster, { apiServer }: ClusterNode): string {
  const isOverridden = argValue(apiServer.extraArgs, 'admission-control-config-file') !== undefined;
  return enforcesBaseline && !isOverridden ? policyPath(POD_SECURITY) : '';
}

/**
 * The rendered documents.
 * @throws BootstrapError `cluster-file` if a template of the user cannot be filled
 */
export function policiesOf(input: NodeInput): readonly Policy[] {
  const { cluster, node } = input;
  const templates = policyTemplates(cluster, node);
  const hasIssuers = cluster.access.oidc.length > 0 && node.role === 'control-plane';
  if (hasIssuers && !templates.has(AUTHENTICATION_CONFIG)) {
    const message = `conflicts with your own authentication file on ${node.name}`;
    throw placedError(locate(cluster.spec, ['access', 'oidc']), message, 'add the issuers to that file, or remove it');
  }

  return [...templates].flatMap(([path, template]) => {
    const data = fillAndParse(input, template, viewOf(input));
    return hasIssuers && path === AUTHENTICATION_CONFIG ? withIssuers(cluster, data) : [{ path, data }];
  });
}

/**
 * Adds the OIDC issuers of spec.access.oidc to the authentication file, and returns it together with a copy without any
 * issuers.
 */
function withIssuers({ access, spec }: Cluster, filled: JsonMap): readonly Policy[] {
  // if the flag was added only for OIDC, the file must not also restrict anonymous requests, which load balancers may send
  const existsOnlyForIssuers = at(spec, ['apiServer', 'extraArgs', 'authentication-config'])?.origin.kind === 'default';
  const data = withEntries(filled, { jwt: undefined, ...(existsOnlyForIssuers && { anonymous: undefined }) });

  const jwt = access.oidc.map(({ url, clientId, ca, usernameClaim, groupsClaim, prefix }) => ({
    issuer: { url, audiences: [clientId], ...(ca && { certificateAuthority: ca }) },
    claimMappings: {
      username: { claim: usernameClaim, prefix },
      ...(groupsClaim && { groups: { claim: groupsClaim, prefix } }),
    },
  }));

  return [
    { path: AUTHENTICATION_CONFIG, data: withEntries(data, { jwt: [...listAt(filled, 'jwt'), ...jwt] }) },
    // kube-apiserver reloads the issuers while it runs, but reads the rest only at startup. So only a change of this copy
    // restarts it
    { path: AUTHENTICATION_AT_START, data },
  ];
}

function viewOf({ cluster }: NodeInput): object {
  // workers are left out: otherwise, a change of their list would change this file and restart all API servers
  return {
    apiVersion: minorFacts(cluster.version.minor).authenticationConfigVersion,
    kubelets: cluster.controlPlaneNodes.map(({ name }) => `system:node:${name.toLowerCase()}`).sort(),
  };
}
