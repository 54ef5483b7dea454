import { readFileSync } from 'node:fs';
import { describe, expect, it } from 'vitest';
import { type Catalogue, loadCatalogue } from '../../src/kubernetes/catalogue.ts';
import type { Component } from '../../src/kubernetes/component.ts';
import { histories, kubeletFields } from '../../src/kubernetes/data.ts';
import { ETCD_MINORS } from '../../src/kubernetes/versions/etcd-releases.ts';
import { availableIn } from '../../src/kubernetes/versions/history.ts';
import { KNOWN_MINORS } from '../../src/kubernetes/versions/version.ts';
import type { Json } from '../../src/util/json.ts';

/**
 * Compares the catalogue, for each minor version, with everything that the programs have. This test reads the original tables; the
 * catalogue uses the data that the build generates from them.
 */

type Table = Readonly<Record<string, string>>;

interface Minor extends Readonly<Record<(typeof PROGRAMS)[number], Table>> {
  readonly featureGates: Table;
  readonly gatesMissingIn?: Table;
  readonly gateNeeds?: Table;
  readonly admissionPlugins: readonly string[];
  readonly controllers: readonly string[];
  readonly kubeletConfiguration: Table;
}

const PROGRAMS = ['kube-apiserver', 'kube-controller-manager', 'kube-scheduler', 'kubelet'] as const;

const readJson = <T>(url: URL) => JSON.parse(readFileSync(url, 'utf8')) as T;
const tables = <T>(name: string) => readJson<T>(new URL(`../../src/kubernetes/data/${name}.json`, import.meta.url));
const MINORS = KNOWN_MINORS.map((minor) => [minor, tables<Minor>(`1.${minor}`)] as const);

/** The names that exist in any version. */
const everyName = (of: (table: Minor) => readonly string[]) => [...new Set(MINORS.flatMap(([, table]) => of(table)))];
const isRefused = (catalogue: Catalogue, component: Component, flag: string, ...values: string[]) =>
  catalogue.checkFlag(component, flag, values).some(({ severity }) => severity === 'error');

function flagsOf(catalogue: Catalogue, component: Component): Table {
  const rows = catalogue.flags(component).map(({ name, type, deprecated }) => {
    const text = deprecated ? `: ${deprecated}` : '';
    return [name, deprecated === undefined ? type : `${type} deprecated${text}`] as const;
  });
  return Object.fromEntries(rows);
}

/** `a.b[].c` → `{ a: { b: [{ c: null }] } }`: null is valid for every field. */
function withField(path: string): Json {
  return path
    .split('.')
    .reduceRight<Json>(
      (inner, step) => (step.endsWith('[]') ? { [step.slice(0, -2)]: [inner] } : { [step]: inner }),
      null,
    );
}

describe.each(MINORS)('in Kubernetes 1.%i', (minor, table) => {
  it.each(PROGRAMS)('%s has exactly the known flags, with their types', async (program) => {
    const catalogue = await loadCatalogue(minor);
    expect(flagsOf(catalogue, program)).toEqual(table[program]);
    const taken = everyName((one) => Object.keys(one[program])).filter((flag) => !isRefused(catalogue, program, flag));
    expect(taken.sort()).toEqual(Object.keys(table[program]).sort());
  });

  it.each([
    ['kube-apiserver', 'enable-admission-plugins', 'admissionPlugins'],
    ['kube-controller-manager', 'controllers', 'controllers'],
  ] as const)('%s --%s accepts exactly the existing names', async (program, flag, kind) => {
    const catalogue = await loadCatalogue(minor);
    const taken = everyName((one) => one[kind]).filter((name) => !isRefused(catalogue, program, flag, name));
    expect(taken.sort()).toEqual([...table[kind]].sort());
  });

  it('feature gates have their stages, defaults and dependencies', () => {
    const program = { name: 'kube-apiserver', major: 1, minor } as const;
    const { featureGates, gateNeeds } = histories.kubernetes;
    expect(Object.fromEntries(availableIn(program, featureGates))).toEqual(table.featureGates);
    expect(Object.fromEntries(availableIn(program, gateNeeds))).toEqual(table.gateNeeds ?? {});
  });

  it('a feature gate accepts exactly its possible values', async () => {
    const catalogue = await loadCatalogue(minor);
    const gates = everyName((one) => Object.keys(one.featureGates)).filter((gate) => !/^All(Alpha|Beta)$/.test(gate));
    const told = gates.map((gate) => {
      const taken = ['true', 'false'].filter((value) => {
        const findings = catalogue.checkFlag('kube-apiserver', 'feature-gates', [`${gate}=${value}`]);
        // dependencies of other gates are tested separately
        return !findings.some(({ severity, message }) => severity === 'error' && !message.includes(' needs '));
      });
      return [gate, taken.join()];
    });
    const states = gates.map((gate) => {
      if (table.gatesMissingIn?.[gate]?.includes('kube-apiserver')) return [gate, ''];
      const [, on, locked] = table.featureGates[gate]?.split(' ') ?? [];
      return [gate, on && (locked ? String(on === 'on') : 'true,false')];
    });
    expect(told).toEqual(states.map(([gate, values]) => [gate, values ?? '']));
  });

  it('a KubeletConfiguration has exactly the known fields, with their types', async () => {
    const catalogue = await loadCatalogue(minor);
    const program = { name: 'kubelet', major: 1, minor } as const;
    expect(Object.fromEntries(availableIn(program, kubeletFields))).toEqual(table.kubeletConfiguration);
    const taken = Object.keys(kubeletFields).filter((path) => !catalogue.checkKubeletConfig(withField(path)).length);
    expect(taken.sort()).toEqual(Object.keys(table.kubeletConfiguration).sort());
  });
});

describe.each(ETCD_MINORS)('etcd %s', (minor) => {
  it('has exactly the known flags and feature gates', async () => {
    const table = tables<{ readonly etcd: Table; readonly featureGates?: readonly string[] }>(`etcd-${minor}`);
    const catalogue = (await loadCatalogue(36)).withEtcd(minor);
    expect(flagsOf(catalogue, 'etcd')).toEqual(table.etcd);
    const gates = Object.keys(histories.etcd.featureGates);
    const taken = gates.filter((gate) => !isRefused(catalogue, 'etcd', 'feature-gates', `${gate}=true`));
    expect(taken.sort()).toEqual([...(table.featureGates ?? [])].sort());
  });
});
