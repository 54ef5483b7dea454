import { dirname } from 'node:path/posix';
import { below, listAt, textAt } from '../../util/json.ts';
import type { Component } from '../component.ts';
import { withHint } from '../problem.ts';
import { parseCsvRecord } from '../values/go-values.ts';
import { isQualifiedName } from '../values/names.ts';
import { checkAdmission } from './admission.ts';
import { checkFile, form, type Reading, unique } from './documents.ts';
import { API_SERVER_FILES } from './documents-apiserver.ts';
import { kubeconfigIn } from './kubeconfig.ts';
import { type FieldCheck, type FlagCheck, type FlagRules, nested, type Path, type Problems } from './rule.ts';
import { SCHEDULER } from './scheduler-config.ts';
import type { Settings } from './settings.ts';

/** Connects each flag that names a configuration file to the rules for the content of that file. */

const tokenAttributes: FieldCheck = (provider, settings) => {
  const attributes = below(provider, 'tokenAttributes');
  if (!attributes) return undefined;
  if (!settings.gate('KubeletServiceAccountTokenForCredentialProviders'))
    return 'has tokenAttributes without the feature gate KubeletServiceAccountTokenForCredentialProviders';

  const [required, optional] = ['required', 'optional'].map((name) =>
    listAt(attributes, `${name}ServiceAccountAnnotationKeys`),
  );
  if (!textAt(provider, 'apiVersion').endsWith('/v1'))
    return withHint('has tokenAttributes', 'write apiVersion: credentialprovider.kubelet.k8s.io/v1');
  if (required?.length && below(attributes, 'requireServiceAccount') === false)
    return withHint('has requiredServiceAccountAnnotationKeys', 'write requireServiceAccount: true');
  return required?.some((key) => optional?.includes(key)) && 'has an annotation that is both required and optional';
};

const annotationKey = form((key) => isQualifiedName(key.toLowerCase()), 'the key of an annotation');

/** pkg/credentialprovider/plugin/config.go, validateCredentialProviderConfig. */
const CREDENTIAL_PROVIDERS: Reading = {
  kinds: ['CredentialProviderConfig'],
  checks: {
    providers: unique('name'),
    'providers[]': tokenAttributes,
    'providers[].name': form((name) => !/[/ ]|^\.\.?$/.test(name), 'the name of a program'),
    'providers[].matchImages[]': form(
      // a letter replaces each wildcard, so that the pattern parses as a URL
      (image) => URL.canParse(`https://${image.replaceAll('*', 'a')}`),
      'an image pattern',
      'write it like *.example.com',
    ),
    'providers[].tokenAttributes.requiredServiceAccountAnnotationKeys': unique(),
    'providers[].tokenAttributes.optionalServiceAccountAnnotationKeys': unique(),
    'providers[].tokenAttributes.requiredServiceAccountAnnotationKeys[]': annotationKey,
    'providers[].tokenAttributes.optionalServiceAccountAnnotationKeys[]': annotationKey,
  },
};

type FileCheck = (path: string, settings: Settings) => Problems;

const checkAs =
  (reading: Reading): FileCheck =>
  (path, settings) => {
    const file = settings.file(path);
    return file ? checkFile(reading, file, settings) : [];
  };

/** Since 1.34, the path can be a directory, whose files are not checked. */
const credentialProviders: FileCheck = (path, settings) =>
  settings.minor >= 34 && settings.file(path)?.is === 'directory' ? [] : checkAs(CREDENTIAL_PROVIDERS)(path, settings);

const lines = (settings: Settings, path: string, pattern = /.+/g) =>
  [...(settings.file(path)?.text ?? '').matchAll(pattern)].map(([line]) => line.trim());

/** staging/src/k8s.io/apiserver/pkg/authentication/token/tokenfile/tokenfile.go, NewCSV. Quoted values can contain line breaks. */
const checkTokens: FileCheck = (path, settings) =>
  lines(settings, path, /(?:"(?:[^"]|"")*"|.)+/g).map((line, i) => {
    const columns = parseCsvRecord(line);
    const problem = columns ? columns.length < 3 && `has ${columns.length} columns` : 'is not valid CSV';
    return line !== '' && problem && withHint(`entry ${i + 1} ${problem}`, 'write token,user,uid,"group,group"');
  });

const ABAC: Reading = { kinds: ['abac.authorization.kubernetes.io Policy'], isLenient: true, checks: {} };

/** pkg/auth/authorizer/abac/abac.go, NewFromFile: one policy in each line. */
const checkAbac: FileCheck = (path, settings) =>
  lines(settings, path).map((line, i) => {
    if (!line || line.startsWith('#')) return undefined;

    const isOld = !/\bapiVersion\b/.test(line);
    const [found] = checkFile({ ...ABAC, isUntyped: isOld }, { is: 'other', text: line }, settings);
    if (!found || found.isHarmless) return undefined;

    const problem = [pathText(found.at), found.message].filter(Boolean).join(' ');
    return withHint(`policy ${i + 1} ${problem}`, 'write each policy in one line');
  });

const kubeconfig: FileCheck = (path, settings) => {
  const { is = 'other', text } = settings.file(path) ?? {};
  const isRendered = is === 'other' && text === undefined;
  return isRendered ? [] : checkAs(kubeconfigIn(dirname(path)))(path, settings);
};
const kubeconfigs = { 'authentication-kubeconfig authorization-kubeconfig kubeconfig': kubeconfig };

/** Flags with the path of a document. */
const FILES: Readonly<Partial<Record<Component, Readonly<Record<string, FileCheck>>>>> = {
  'kube-apiserver': {
    ...Object.fromEntries(Object.entries(API_SERVER_FILES).map(([flag, reading]) => [flag, checkAs(reading)])),
    'admission-control-config-file': checkAdmission,
    // only read with a policy (staging/src/k8s.io/apiserver/pkg/server/options/audit.go, ApplyTo)
    'audit-webhook-config-file': (path, settings) =>
      settings.text('audit-policy-file') ? kubeconfig(path, settings) : [],
    'authentication-token-webhook-config-file authorization-webhook-config-file': kubeconfig,
    'token-auth-file': checkTokens,
    'authorization-policy-file': checkAbac,
  },
  'kube-controller-manager': kubeconfigs,
  'kube-scheduler': { ...kubeconfigs, config: checkAs(SCHEDULER) },
  kubelet: { kubeconfig, 'image-credential-provider-config': credentialProviders },
};

const pathText = (path: Path) =>
  path
    .map((step) => (typeof step === 'number' ? `[${step}]` : `.${step}`))
    .join('')
    .replace(/^\./, '');

/** Reports the problems in a file at the flag with its path. */
const asFlagCheck =
  (check: FileCheck): FlagCheck =>
  (file, settings) => {
    if (file === '') return [];

    return nested([], check(file, settings)).map(({ at, message, ...found }) => ({
      ...found,
      at: [],
      file,
      inFile: at,
      message: [`${file}:`, pathText(at), message].filter(Boolean).join(' '),
    }));
  };

/** Checks the documents of a component as it reads them when it starts. */
export const contentsOfFlags = (component: Component): FlagRules => ({
  // the key cites the source of the rules; here, each document has its own citation
  'the functions at the tables of each document': Object.fromEntries(
    Object.entries(FILES[component] ?? {}).map(([flags, check]) => [flags, asFlagCheck(check)]),
  ),
});
