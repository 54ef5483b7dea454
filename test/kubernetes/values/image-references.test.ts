import { expect, test } from 'vitest';
import { parse } from 'yaml';
import { guessImages } from '../../../src/kubernetes/values/image-references.ts';

const DIGEST = `sha256:${'ab'.repeat(32)}`;

test.each([
  ['a flag with its value', 'args: [--reloader=quay.io/team/reloader:v2]', 'quay.io/team/reloader:v2'],
  ['a flag and the next argument', 'command: [manager, --engine-image, "team/engine:edge"]', 'team/engine:edge'],
  ['an environment variable', 'env: [{name: CSI_ATTACHER_IMAGE, value: "team/attacher:v4"}]', 'team/attacher:v4'],
  [
    'a variable with a digest',
    `env: [{name: AGENT, value: "ghcr.io/team/agent@${DIGEST}"}]`,
    `ghcr.io/team/agent@${DIGEST}`,
  ],
  ['a custom resource', 'spec: {image: "registry.example.com:5000/server:v3"}', 'registry.example.com:5000/server:v3'],
  ['a manifest in a ConfigMap', 'data: {pod.yaml: "containers:\\n- name: helper\\n  image: busybox\\n"}', 'busybox'],
  ['JSON in a ConfigMap', `data: {config.json: '{"helperImage":"team/helper:1"}'}`, 'team/helper:1'],
  [
    'the values of a chart',
    'spec: {values: {image: {registry: quay.io, repository: team/app, tag: v1}}}',
    'quay.io/team/app:v1',
  ],
])('an image is found in %s', (_, yaml, image) => {
  expect(guessImages(parse(yaml))).toEqual([image]);
});

test.each([
  ['URLs', 'args: ["--url=https://example.com/charts/app:1", "--peer=etcd.example.com:2379"]'],
  ['labels and API groups', 'spec: {selector: "app.kubernetes.io/name=web", apiVersion: monitoring.coreos.com/v1}'],
  ['a sentence', 'data: {help: "the image could not be pulled"}'],
  ['a pull policy', 'env: [{name: IMAGE_PULL_POLICY, value: Always}]'],
  ['a Secret', 'kind: Secret\nstringData: {image: "quay.io/team/private:1"}'],
  ['the examples of a schema', 'kind: CustomResourceDefinition\nspec: {description: "such as quay.io/team/app:1"}'],
])('no image is found in %s', (_, yaml) => {
  expect(guessImages(parse(yaml))).toEqual([]);
});
