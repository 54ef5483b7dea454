import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { beforeAll, describe, expect, it } from 'vitest';
import { parse } from 'yaml';
import { fromJson } from '../../src/config/tree.ts';
import { type Catalogue, loadCatalogue } from '../../src/kubernetes/catalogue.ts';
import type { Component } from '../../src/kubernetes/component.ts';
import { readPodTrees } from '../../src/render/static-pods/read-pods.ts';
import type { Json } from '../../src/util/json.ts';
import { readFlags } from '../support/kubeadm-defaults.ts';
import { errorsOf } from './rules/check.ts';

/** The output of kubeadm 1.36.2. */
const scenarios = fileURLToPath(new URL('../conformance/scenarios', import.meta.url));
const files = readdirSync(scenarios, { recursive: true, encoding: 'utf8' }).filter((file) => file.endsWith('.yaml'));
const manifests = files.filter((file) => file.includes('/manifests/'));
const kubeletConfigs = files.filter((file) => file.includes('/kubelet/'));
const read = (file: string): Json => parse(readFileSync(join(scenarios, file), 'utf8')) as Json;

describe('the manifests and configurations of kubeadm', () => {
  let catalogue: Catalogue;
  beforeAll(async () => {
    catalogue = await loadCatalogue(36);
  });

  it.each(manifests)('%s matches the schema, and its flags are valid', (file) => {
    const pod = read(file) as unknown as {
      metadata: { name: Component };
      spec: { containers: [{ command: [string, ...string[]] }] };
    };
    const { diagnostics } = readPodTrees([fromJson(read(file), '', { kind: 'default', rule: file })]);
    expect(diagnostics.filter(({ severity }) => severity === 'error')).toEqual([]);
    const [component, ...args] = pod.spec.containers[0].command;
    expect(component).toBe(pod.metadata.name);
    const flags = readFlags(args);
    const findings = [...flags].flatMap(([name, values]) => catalogue.checkFlag(pod.metadata.name, name, values));
    expect([...findings, ...errorsOf(pod.metadata.name, flags)]).toEqual([]);
  });

  it.each(kubeletConfigs)('%s is valid', (file) => {
    expect(catalogue.checkKubeletConfig(read(file))).toEqual([]);
  });
});
