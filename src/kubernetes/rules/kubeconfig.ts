import { X509Certificate } from 'node:crypto';
import { dirname, resolve } from 'node:path/posix';
import { below, type Json, listAt, textAt } from '../../util/json.ts';
import { quote } from '../../util/text.ts';
import type { ValueProblem } from '../problem.ts';
import { withHint } from '../problem.ts';
import { checkFile, type Reading } from './documents.ts';
import { nested, type Path, type Problems, type Violation, violation } from './rule.ts';
import type { Settings } from './settings.ts';
import { findUrlMistake } from './urls.ts';

/** Rules for a kubeconfig that a component loads: its own, or the one of a webhook. */

/** Reports a file that does not exist, as far as this is known. */
export const missing = (path: string, settings: Settings, at: Path = []): Violation | false =>
  settings.isMissing(path) && {
    ...violation(at, withHint(`${path} does not exist`, 'add it to spec.files')),
    dependsOnNode: true,
  };

/**
 * A kubeconfig at an absolute path (client-go/tools/clientcmd, ClientConfig). Findings are at their place in the kubeconfig.
 * @param context instead of the current one
 */
export function checkKubeconfig(path: string, settings: Settings, context = ''): Problems {
  const file = settings.file(path);
  return file ? checkFile(kubeconfigIn(dirname(path), context), file, settings) : [missing(path, settings)];
}

/**
 * How a program reads a kubeconfig.
 * @param directory where its relative paths start
 * @param context the context to check; the current one by default
 */
export const kubeconfigIn = (directory: string, context = ''): Reading => ({
  kinds: ['Config'],
  isLenient: true,
  isUntyped: true,
  checks: { '': (root, settings) => checkContext(root, context, directory, settings) },
});

/** Only the chosen or the current context is checked, like in the program. */
function checkContext(root: Json | undefined, chosen: string, directory: string, settings: Settings): Problems {
  const context = chosen || textAt(root, 'current-context');
  const indexIn = (list: string, name: string) => listAt(root, list).findIndex((item) => textAt(item, 'name') === name);
  if (!context) return [violation(['current-context'], 'is missing')];

  const contextIndex = indexIn('contexts', context);
  if (contextIndex < 0)
    return [violation([chosen ? 'contexts' : 'current-context'], `context ${quote(context)} does not exist`)];

  const used = below(root, 'contexts', contextIndex, 'context');
  const clusterName = textAt(used, 'cluster');
  const userName = textAt(used, 'user');
  const clusterIndex = indexIn('clusters', clusterName);
  const userIndex = indexIn('users', userName);
  const clusterPath = ['clusters', clusterIndex, 'cluster'];
  const userPath = ['users', userIndex, 'user'];

  const missingFile = (...place: Path) => {
    const path = textAt(root, ...place);
    return path !== '' && missing(resolve(directory, path), settings, place);
  };

  return [
    clusterIndex < 0 &&
      violation(['contexts', contextIndex, 'context', 'cluster'], `cluster ${quote(clusterName)} does not exist`),
    userIndex < 0 &&
      userName !== '' &&
      violation(['contexts', contextIndex, 'context', 'user'], `user ${quote(userName)} does not exist`),
    ...nested(clusterPath, clusterProblems(below(root, ...clusterPath))),
    ...nested(userPath, userProblems(below(root, ...userPath))),
    missingFile(...clusterPath, 'certificate-authority'),
    missingFile(...userPath, 'client-certificate'),
    missingFile(...userPath, 'client-key'),
    missingFile(...userPath, 'tokenFile'),
  ];
}

/** At least one certificate, and only valid ones (client-go/util/cert, ParseCertsPEM). */
export function hasCertificates(pem: string): boolean {
  const blocks = pem.match(/-----BEGIN CERTIFICATE-----.+?-----END CERTIFICATE-----/gs) ?? [];
  try {
    return blocks.length > 0 && blocks.every((block) => new X509Certificate(block).raw.length > 0);
  } catch {
    return false;
  }
}

/** Whether a field with base64 is empty or contains valid certificates. */
const isEmptyOrCertificates = (map: Json | undefined, name: string) => {
  const data = textAt(map, name);
  return data === '' || hasCertificates(Buffer.from(data, 'base64').toString());
};

function clusterProblems(cluster: Json | undefined): Problems {
  if (cluster === undefined) return [];

  const has = (name: string) => textAt(cluster, name) !== '';
  const hasCaFile = has('certificate-authority');
  const hasCaData = has('certificate-authority-data');
  return [
    !/^(?:$|https?:|socks5:)/.test(textAt(cluster, 'proxy-url')) &&
      withHint('has a proxy-url that is not supported', 'use http, https or socks5'),
    !has('server') && 'has no server',
    ...nested(['server'], [findUrlMistake(textAt(cluster, 'server'))]),
    !isEmptyOrCertificates(cluster, 'certificate-authority-data') &&
      withHint('has certificate-authority-data without valid certificates', 'use PEM in base64'),
    below(cluster, 'insecure-skip-tls-verify') === true &&
      (hasCaFile || hasCaData) &&
      withHint('has insecure-skip-tls-verify together with a certificate authority', 'remove one of them'),
    hasCaFile &&
      hasCaData &&
      withHint('has both certificate-authority and certificate-authority-data', 'remove one of them'),
  ];
}

function userProblems(user: Json | undefined): readonly ValueProblem[] {
  const has = (name: string) => textAt(user, name) !== '';
  const hasFileOrData = (name: string) => has(name) || has(`${name}-data`);

  return [
    ...['client-certificate', 'client-key'].map(
      (name) => has(name) && has(`${name}-data`) && withHint(`has both ${name} and ${name}-data`, 'remove one of them'),
    ),
    hasFileOrData('client-certificate') &&
      !hasFileOrData('client-key') &&
      withHint('has a client certificate without its key', 'add client-key'),
    /^(?:gcp|azure)$/.test(textAt(user, 'auth-provider', 'name')) &&
      withHint('has an auth-provider that was removed', 'use exec'),
    !isEmptyOrCertificates(user, 'client-certificate-data') && 'has client-certificate-data without valid certificates',
    has('token') &&
      (has('username') || has('password')) &&
      withHint('has both a token and a password', 'remove one of them'),
    !has('as') && (has('as-uid') || listAt(user, 'as-groups').length > 0) && 'has as-groups or as-uid without as',
    ...execProblems(below(user, 'exec')),
  ];
}

function execProblems(exec: Json | undefined): readonly ValueProblem[] {
  if (!exec) return [];

  const version = textAt(exec, 'apiVersion');
  const mode = textAt(exec, 'interactiveMode');
  const isBeforeV1 = /v1(?:alpha|beta)1$/.test(version);
  const isValidMode = ['Never', 'IfAvailable', 'Always'].includes(mode) || (isBeforeV1 && mode === '');
  return [
    !textAt(exec, 'command') && 'has exec without command',
    !version && withHint('has exec without apiVersion', 'write client.authentication.k8s.io/v1'),
    !isValidMode && withHint('has exec without a valid interactiveMode', 'write interactiveMode: Never'),
  ];
}
