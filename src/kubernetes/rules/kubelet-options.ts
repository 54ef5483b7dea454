import { quote } from '../../util/text.ts';
import { mayKubeletSetLabel } from '../kubelet/node-labels.ts';
import type { ValueProblem } from '../problem.ts';
import { withHint } from '../problem.ts';
import { familyOf, isAddress, isWildcard } from '../values/addresses.ts';
import { isLabelValue, isQualifiedName } from '../values/names.ts';
import { eachItem, type FlagRules, notNegative, REQUIRED, required } from './rule.ts';
import type { Settings } from './settings.ts';
import { clientBurst } from './shared.ts';

/** The flag values with which the kubelet does not start. `rule.ts` describes the form of the table. */

/** Rejects a flag that is empty or 0, also with a unit (`0s`). These values mean the default only in the configuration file. */
const notEmpty = (value: string, settings: Settings, flag: string) =>
  settings.has(flag) &&
  /^(|0[a-z\u00b5]*)$/.test(value) &&
  withHint('must not be empty or 0', 'remove it to use the default');

const CREDENTIALS = ['image-credential-provider-config', 'image-credential-provider-bin-dir'] as const;

/** `key=value:effect` → `key:effect`. */
const taintKey = (taint: string) => taint.replace(/(=[^:]*)?:/, ':');

/** Rules for flags of the kubelet beyond the fields of its configuration that they override. */
export const KUBELET_FLAGS: FlagRules = {
  [REQUIRED]: {
    config: required('the kubelet would run no static pods'),
    kubeconfig: required(
      'the kubelet would run standalone and not join the cluster',
      ({ controlPlane }) => controlPlane > 0,
    ),
  },
  'cmd/kubelet/app/server.go, run, mergeKubeletConfigurations': {
    'port sync-frequency authorization-mode hairpin-mode container-runtime-endpoint root-dir': notEmpty,
    'cpu-manager-policy memory-manager-policy topology-manager-policy topology-manager-scope': notEmpty,
    'kube-api-burst': clientBurst(50, 100),
    'exit-on-lock-contention': (_, settings, flag) =>
      settings.isOn(flag) && !settings.text('lock-file') && 'needs --lock-file',
    'config-dir': (path, settings) =>
      settings.isMissing(path.replace(/\/+$/, '')) &&
      withHint('this directory does not exist', 'add its files to spec.files'),
  },
  'pkg/kubelet/container/container_gc.go, NewContainerGC': { 'minimum-container-ttl-duration': notNegative },
  'pkg/credentialprovider/plugin/plugin.go, RegisterCredentialProviderPlugins': {
    [CREDENTIALS.join(' ')]: (value, settings) =>
      value !== '' &&
      CREDENTIALS.some((other) => !settings.text(other)) &&
      `works only with both ${CREDENTIALS.map((name) => `--${name}`).join(' and ')}`,
  },
  'pkg/util/taints/taints.go, ParseTaints': {
    'register-with-taints': eachItem(
      (taint, _, taints) =>
        taints.filter((other) => taintKey(other) === taintKey(taint)).length > 1 && 'is listed twice',
    ),
  },
  'staging/src/k8s.io/component-helpers/node/util/ips.go, parseNodeIP': {
    'node-ip': (value) => {
      const addresses = value
        .split(',')
        .map((text) => text.trim())
        .filter(isAddress);
      if (addresses.length > new Set(addresses.map(familyOf)).size)
        return withHint('has several addresses of one family', 'use one IPv4 and one IPv6 address, or only one');
      return addresses.length > 1 && addresses.some(isWildcard) && '0.0.0.0 and :: must be the only address';
    },
  },
  'cmd/kubelet/app/options/options.go, ValidateKubeletFlags': {
    'node-labels': (_, settings, flag) =>
      settings.all(flag).flatMap((value) => value.split(',').filter(Boolean).map(labelProblem)),
  },
};

function labelProblem(label: string): ValueProblem {
  const [key = '', ...rest] = label.split('=').map((part) => part.trim());
  const value = rest.join('=');
  if (!mayKubeletSetLabel(key))
    return withHint(
      `the kubelet does not start, because it must not set ${quote(key)} itself`,
      'move the label to spec.nodes[].labels',
    );
  if (!isQualifiedName(key)) return `${quote(key)} is not a label key`;
  return !isLabelValue(value) && `${quote(value)} is not a label value`;
}
