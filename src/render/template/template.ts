import { BootstrapError, type Diagnostic, type Located } from '../../util/errors.ts';
import type { Scope } from './scope.ts';

/**
 * The types of this folder, which fills Handlebars templates safely. `compile.ts` checks and rewrites a template; `fill.ts` runs it with
 * a "view", its variables, and quotes each value for the format of the file.
 */

/** All templates. Users can replace each of them with a template of the same name. */
export const TEMPLATE_NAMES = [
  'cluster/Corefile',
  'cluster/access.yaml',
  'cluster/admins.yaml',
  'cluster/bootstrap-tokens.yaml',
  'cluster/cluster-info.yaml',
  'cluster/coredns.yaml',
  'cluster/flannel.yaml',
  'cluster/kube-proxy.yaml',
  'cluster/kube-router.yaml',
  'cluster/kube-vip.yaml',
  'cluster/kubeadm-config.yaml',
  'cluster/kubelet-config.yaml',
  'cluster/monitoring.yaml',
  'cluster/readers.yaml',
  'containerd/start.sh',
  'kubeconfig.yaml',
  'kubelet/20-bootstrap.conf',
  'kubelet/config.yaml',
  'kubelet/kubelet.service',
  'load-balancer/check.sh',
  'load-balancer/haproxy.cfg',
  'load-balancer/keepalived.conf',
  'load-balancer/keepalived.sh',
  'manifests/etcd.yaml',
  'manifests/haproxy.yaml',
  'manifests/keepalived.yaml',
  'manifests/kube-apiserver.yaml',
  'manifests/kube-controller-manager.yaml',
  'manifests/kube-scheduler.yaml',
  'manifests/kube-vip.yaml',
  'policy/admission.yaml',
  'policy/audit.yaml',
  'policy/authentication.yaml',
  'policy/pod-security.yaml',
] as const;

export type TemplateName = (typeof TEMPLATE_NAMES)[number];

/** The format of the result, which determines how values are quoted. */
export type TemplateKind = 'yaml' | 'json' | 'systemd' | 'words';

export function templateKindOf(name: string): TemplateKind {
  if (name.endsWith('.yaml')) return 'yaml';
  return name.startsWith('kubelet/') ? 'systemd' : 'words';
}

/** The place where a template sets a flag, and the names in the view on which it depends. */
export interface FlagLine {
  readonly line: number;
  readonly uses: readonly string[];
}

/** A precompiled template in `src/generated/templates.ts`. */
export interface CompiledTemplate extends Pick<Template, 'file' | 'flags' | 'digest'> {
  /** Handlebars' precompiled form. */
  readonly spec: object;
}

/** A template or partial of the user. */
export interface TemplateText {
  /** For messages. */
  readonly file: string;
  readonly text: string;
}

/** The subfolder of template folders for partials. */
export const PARTIALS = 'partials/';

/** The partials that templates can include, by their names below `partials/`. `read` throws a BootstrapError. */
export type Partials = ReadonlyMap<string, { readonly file: string; readonly read: () => string }>;

/** The result of a template. */
export interface Filled {
  readonly file: string;
  readonly text: string;
  /** For each line of the text, the line of the template; only for templates of the user. */
  readonly lines: readonly number[];
  /** For each line of the text, the file that this line number refers to: the template or a partial. */
  readonly files: readonly string[];
  readonly warnings: readonly Diagnostic[];
}

export interface Template {
  readonly name: TemplateName;
  /** For messages: `templates/manifests/etcd.yaml.hbs`. */
  readonly file: string;
  readonly builtin: boolean;
  /** `built-in`, `profile NAME`, `common` or `cluster`. */
  readonly source: string;
  /** Identifies this version for its copies. */
  readonly digest: string;
  /** Only for templates of the user. */
  readonly text?: string;
  /** The names that it uses; only for templates of the user. */
  readonly names?: readonly string[];
  /** The template, then its partials; only for templates of the user. */
  readonly sources?: readonly TemplateText[];
  /** The template of the same name with the next lower precedence. */
  readonly replaces?: Template | undefined;
  /** It is offered to all clusters, so this one does not need to render it. */
  readonly isOptional?: boolean | undefined;
  readonly flags: Readonly<Record<string, FlagLine>>;
  /**
   * Fills the template with the values of `view`. Values that are intentionally missing are null.
   * @param scope provides the names that all templates of the user can use in addition
   * @throws BootstrapError with template, line and name if a value is missing
   */
  fill(view: object, scope: Scope): string;
  /** The details of the last call of `fill`; undefined if it has failed. */
  readonly lastResult: () => Filled | undefined;
}

export type TemplateSet = ReadonlyMap<TemplateName, Template>;

/** Returns a template; the build and withUserTemplates ensure that all exist. */
export function templateOf({ templates }: { readonly templates: TemplateSet }, name: TemplateName): Template {
  const template = templates.get(name);
  if (!template) throw new BootstrapError('internal', `template ${name} does not exist`);
  return template;
}

export function templatePlace(file: string, line: number, column: number): Located {
  return { path: '', origin: { kind: 'file', place: { file, line, column } } };
}

/** The place in a template or partial that a line of the result comes from. */
export function placeOfResultLine({ file, files, lines }: Filled, line: number, column = 1): Located {
  const index = Math.min(line, lines.length) - 1;
  return templatePlace(files[index] ?? file, lines[index] ?? 1, column);
}
