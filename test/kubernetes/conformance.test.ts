import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { describe, expect, it } from 'vitest';
import { parse } from 'yaml';
import { fromJson } from '../../src/config/tree.ts';
import { loadCatalogue } from '../../src/kubernetes/catalogue.ts';
import type { Component } from '../../src/kubernetes/component.ts';
import { readPodTrees } from '../../src/render/static-pods/read-pods.ts';
import { type Json, textAt } from '../../src/util/json.ts';
import { readFlags } from '../support/kubeadm-defaults.ts';
import { errorsOf } from './rules/check.ts';

/** The output of kubeadm, in the version that each scenario names. */
const scenarios = fileURLToPath(new URL('../conformance/scenarios', import.meta.url));
const files = readdirSync(scenarios, { recursive: true, encoding: 'utf8' }).filter((file) => file.endsWith('.yaml'));
const manifests = files.filter((file) => file.includes('/manifests/'));
const kubeletConfigs = files.filter((file) => file.includes('/kubelet/'));
const read = (file: string): Json => parse(readFileSync(join(scenarios, file), 'utf8')) as Json;

const minorOf = (file: string) =>
  Number(textAt(read(`${file.split('/')[0]}/cluster.yaml`), 'spec', 'kubernetesVersion').split('.')[1]);

describe('the manifests and configurations of kubeadm', () => {
  it.each(manifests)('%s matches the schema, and its flags are valid', async (file) => {
    const minor = minorOf(file);
    const catalogue = await loadCatalogue(minor);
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
    expect([...findings, ...errorsOf(pod.metadata.name, flags, component === 'etcd' ? {} : { minor })]).toEqual([]);
  });

  it.each(kubeletConfigs)('%s is valid', async (file) => {
    const catalogue = await loadCatalogue(minorOf(file));
    expect(catalogue.checkKubeletConfig(read(file))).toEqual([]);
  });
});
