import type { Component } from '../component.ts';
import { type FlagRules, valuesAt } from './rule.ts';

/** Lists the services that a component's settings depend on, so that the user knows what an offline check has not covered. */

/** A service or program that a component depends on. Its name is at `path` in the flag's file, or is the flag's value if `path` is ''. */
type Row = readonly [flag: string, path: string, what: string];

const ROWS: Readonly<Partial<Record<Component, readonly Row[]>>> = {
  'kube-apiserver': [
    ['oidc-issuer-url', '', 'OIDC issuer'],
    ['authentication-config', 'jwt[].issuer.url', 'OIDC issuer'],
    ['encryption-provider-config', 'resources[].providers[].kms.endpoint', 'KMS plugin'],
    ['authentication-token-webhook-config-file', 'clusters[].cluster.server', 'authentication webhook'],
    ['authorization-webhook-config-file', 'clusters[].cluster.server', 'authorization webhook'],
    ['authorization-config', 'authorizers[].webhook.connectionInfo.kubeConfigFile', 'authorization webhook'],
    ['admission-control-config-file', 'plugins[].configuration.imagePolicy.kubeConfigFile', 'admission webhook'],
    ['audit-webhook-config-file', 'clusters[].cluster.server', 'audit webhook'],
    ['egress-selector-config-file', 'egressSelections[].connection.transport.tcp.url', 'egress proxy'],
    ['egress-selector-config-file', 'egressSelections[].connection.transport.uds.udsName', 'egress proxy'],
    ['service-account-signing-endpoint', '', 'token signer'],
  ],
  'kube-scheduler': [['config', 'extenders[].urlPrefix', 'scheduler extender']],
  kubelet: [['image-credential-provider-config', 'providers[].name', 'credential provider']],
};

/** Rules that list the dependencies that cannot be checked offline. Their findings are notes, not problems. */
export const unknownsOf = (component: Component): readonly FlagRules[] => [...dependenciesOf(component), AUDIENCES];

/** Tokens of running pods stop working if the issuer is no longer among the audiences. Only the running cluster has them. */
const AUDIENCES: FlagRules = {
  'pkg/kubeapiserver/options/authentication.go, ToAuthenticationConfig': {
    'api-audiences': (value, settings, flag) =>
      value !== '' &&
      !settings.list(flag).some((audience) => settings.all('service-account-issuer').includes(audience)) &&
      'whether running pods have tokens for the default audience, the issuer, which is not in this list',
  },
};

const dependenciesOf = (component: Component): readonly FlagRules[] =>
  (ROWS[component] ?? []).map(([flag, path, what]) => ({
    'the reader of each document in files.ts': {
      [flag]: (value, settings) => {
        const names = path ? valuesAt(settings.file(value)?.data, path).map(([, name]) => name) : [value];
        return names
          .filter((name) => typeof name === 'string' && name !== '')
          .map((name) => ({ at: [], message: `whether the ${what} ${name} responds to requests`, file: value }));
      },
    },
  }));
