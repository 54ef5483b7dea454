import { gzipSync } from 'node:zlib';
import { expect, it } from 'vitest';
import { readYaml } from '../../../src/config/read/read-yaml.ts';
import { checkKubeletVariables } from '../../../src/output/user-data/ignored-args.ts';
import { describeDiagnostic } from '../../../src/util/errors.ts';

const ARGS = 'KUBELET_EXTRA_ARGS=--v=2';
const warningsOf = (text: string) =>
  checkKubeletVariables('own', text, readYaml({ file: 'own', text }).documents[0]).map(describeDiagnostic);

it.each([
  `#cloud-config\nwrite_files: [{path: /etc/default/kubelet, content: "${ARGS}"}]`,
  `#cloud-config\nwrite_files: [{path: /a, encoding: gz+b64, content: ${gzipSync(ARGS).toString('base64')}}]`,
  `#cloud-config\nruncmd: [echo ${ARGS} >/etc/sysconfig/kubelet]`,
  '#!/bin/sh\necho "KUBELET_EXTRA_ARGS=\\"$flags\\"" >/etc/default/kubelet',
])("warns about kubeadm's variable at its line in a merged file: %#", (text) => {
  expect(warningsOf(text)).toEqual([expect.stringMatching(/^own:2:.*has no effect.*spec.kubelet.extraArgs/)]);
});

it('accepts a variable that the merged file passes to the kubelet', () => {
  expect(warningsOf(`Environment=${ARGS}\nExecStart=/usr/bin/kubelet $KUBELET_EXTRA_ARGS`)).toEqual([]);
});
