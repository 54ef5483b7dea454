import { randomBytes } from 'node:crypto';
import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { createColors } from '../../../src/cli/io.ts';
import { planText } from '../../../src/cli/output/plan-text.ts';
import { isSecret } from '../../../src/config/secrecy/secrecy.ts';
import { makeNodeFiles, type NodeFiles } from '../../../src/node-files/node-files.ts';
import { planDocument } from '../../../src/rollout/plan/plan-document.ts';
import type { Plan } from '../../../src/rollout/plan/types.ts';
import { bareNode, edited, type FakeNode, MANIFESTS, nodeWith, planOf } from '../../support/plan-fixtures.ts';
import { render, specOf } from '../../support/render-fixtures.ts';

/** All forms in which a plan is shown. */
const shown = (plan: Plan): string =>
  [
    ...[true, false].map((verbose) =>
      planText(plan, { color: createColors(false), columns: 80, verbose, quiet: false }),
    ),
    planDocument(plan, { clusterDigest: '', at: '', by: '' }),
  ].join('\n');

const output = await render(specOf(1));
const [fileSet] = output.fileSets;
if (!fileSet) throw new Error('nothing was rendered');

const secret = () => randomBytes(24).toString('hex');

/** The same bundle with a secret in every sensitive file. */
const withSecrets = (of: NodeFiles, text: string): NodeFiles =>
  makeNodeFiles(
    of.node,
    of.directories,
    of.files.map((file) => (file.sensitive ? { ...file, content: Buffer.from(`key ${text} ${file.path}\n`) } : file)),
  );

describe('a plan', () => {
  test('shows no old or new content of sensitive files', async () => {
    await fc.assert(
      fc.property(fc.subarray([...fileSet.files]), fc.boolean(), (touched, isBare) => {
        const [old, fresh, odd] = [secret(), secret(), secret()];
        let node: FakeNode = isBare ? bareNode() : nodeWith(withSecrets(fileSet, old));
        for (const { path, sensitive } of touched) if (sensitive) node = edited(node, path, `odd ${odd}\n`, 0o644);
        const text = shown(planOf([withSecrets(fileSet, fresh)], [node]));
        for (const one of [old, fresh, odd]) expect(text).not.toContain(one);
      }),
      { numRuns: 20 },
    );
  });

  test('shows no secrets from deleted files', () => {
    const removed = fileSet.files.filter(({ sensitive }) => sensitive);
    const less = makeNodeFiles(
      fileSet.node,
      [],
      fileSet.files.filter(({ sensitive }) => !sensitive),
    );
    const old = secret();
    const text = shown(planOf([less], [nodeWith(withSecrets(fileSet, old))]));
    expect(text).toContain(`- ${removed[0]?.path}`);
    expect(text).not.toContain(old);
  });

  test.each([
    [
      'a kubeconfig with an embedded key, as kubeadm makes it',
      (text: string) => `users:\n- user:\n    client-key-data: ${text}\n`,
    ],
    ['the same in JSON', (text: string) => `{"users":[{"user":{"client-key-data":"${text}"}}]}`],
    ['a token', (text: string) => `users:\n- user: {token: ${text}}\n`],
    ['a key', (text: string) => `-----BEGIN EC PRIVATE KEY-----\n${text}\n-----END EC PRIVATE KEY-----\n`],
    [
      'a key in base64',
      (text: string) => `x: ${Buffer.from(`-----BEGIN PRIVATE KEY-----\n${text}`).toString('base64')}`,
    ],
    ['a header of staticPodURL', (text: string) => `staticPodURLHeader:\n  Authorization: ["Bearer ${text}"]\n`],
    ['keys of an EncryptionConfiguration', (text: string) => `- aescbc: {keys: [{name: a, secret: ${text}}]}\n`],
    [
      'a key after a certificate',
      (text: string) =>
        `-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n-----BEGIN PRIVATE KEY-----\n${text}\n-----END PRIVATE KEY-----\n`,
    ],
  ])('shows no secret if %s has replaced a public file', (_, content) => {
    for (const path of [
      '/etc/kubernetes/controller-manager.conf',
      '/var/lib/kubelet/config.yaml',
      '/etc/kubernetes/pki/apiserver.crt',
      `${MANIFESTS}/etcd.yaml`,
    ]) {
      const text = secret();
      const plan = planOf([fileSet], [edited(nodeWith(fileSet), path, content(text))]);
      expect(plan.nodes[0]?.changes.map((change) => change.path)).toEqual([path]);
      expect(shown(plan)).not.toContain(text);
      expect(shown(plan)).not.toContain(Buffer.from(text).toString('base64').slice(4, 24));
    }
  });

  test('shows the names of changed environment variables, but not their values', async () => {
    const [old, fresh, same] = [secret(), secret(), secret()];
    const bundleWith = async (password: string) => {
      const env = [
        { name: 'PROXY_PASSWORD', value: password },
        { name: 'OTHER', value: same },
      ];
      const [found] = (await render(specOf(1, { apiServer: { extraEnvs: env } }))).fileSets;
      return found ?? fileSet;
    };
    const [before, after] = [await bundleWith(old), await bundleWith(fresh)];
    const text = shown(planOf([after], [nodeWith(before)]));
    for (const one of [old, fresh, same]) expect(text).not.toContain(one);
    expect(text).toContain('kube-apiserver restarts: env PROXY_PASSWORD changes\n');
    expect(text).toMatch(/- {6}value: \[secret\]\n +\+ {6}value: \[another secret\]\n/);
    const all = [
      planOf([after], [bareNode()]),
      planOf([fileSet], [nodeWith(before)]),
      planOf([after], [nodeWith(fileSet)]),
    ];
    for (const one of [old, fresh, same]) expect(all.map(shown).join()).not.toContain(one);
  });

  test.each([
    [
      'in a block',
      (text: string) => `spec:\n  containers:\n  - env:\n    - name: A\n      value: |\n        ${text}\n  x: 1\n`,
    ],
    ['in JSON', (text: string) => `{"spec":{"containers":[{"env":[{"name":"A","value":"${text}"}]}]}}`],
    ['by an alias', (text: string) => `a: &a [{name: A, value: ${text}}]\nspec: {containers: [{env: *a}]}\n`],
    ['in what is no YAML', (text: string) => `spec: {containers: [{env: [{name: A, value: ${text}}\n`],
  ])('shows no values of environment variables that were added manually %s', (_, content) => {
    const text = secret();
    const plan = planOf([fileSet], [edited(nodeWith(fileSet), `${MANIFESTS}/etcd.yaml`, content(text))]);
    expect(plan.nodes[0]?.changes).toHaveLength(1);
    expect(shown(plan)).not.toContain(text);
  });

  test('shows no secrets from root-only files that a cluster file would replace', async () => {
    const [path, text] = ['/etc/agent.conf', secret()];
    const [named = fileSet] = (await render(specOf(1, { files: [{ path, content: 'x' }] }))).fileSets;
    const isShown = (node: FakeNode) => shown(planOf([named], [node])).includes(text);
    expect(isShown(edited(nodeWith(fileSet), path, text, 0o640))).toBe(false);
    expect(isShown(edited(nodeWith(fileSet), path, text, 0o644))).toBe(true);
    // a file of bootstrap that was changed on the node
    expect(isShown(edited(nodeWith(named), path, text, 0o600))).toBe(true);
  });

  test('shows no secrets from unmanaged manifests', () => {
    const text = secret();
    const manifest = `metadata: {name: etcd, namespace: kube-system}\nspec: {containers: [{env: [{name: A, value: ${text}}]}]}\n`;
    const plan = planOf([fileSet], [edited(nodeWith(fileSet), `${MANIFESTS}/x`, manifest)]);
    expect(plan.nodes[0]?.clashes).toHaveLength(1);
    expect(shown(plan)).not.toContain(text);
  });

  test("shows only the first 12 digits of a secret's SHA-256", () => {
    const plan = planOf([withSecrets(fileSet, secret())], [nodeWith(withSecrets(fileSet, secret()))]);
    const hashes = plan.nodes.flatMap(({ changes }) =>
      changes.filter(({ sensitive }) => sensitive).flatMap(({ before, after }) => [before?.sha256, after?.sha256]),
    );
    expect(hashes.length).toBeGreaterThan(10);
    for (const hash of hashes) {
      expect(shown(plan)).toContain(hash?.slice(0, 12));
      expect(shown(plan)).not.toContain(hash?.slice(0, 13));
    }
  });
});

test('no public rendered file is treated as a secret', () => {
  for (const { path, content, sensitive } of fileSet.files)
    if (!sensitive) expect(isSecret({ kind: 'file', path, content }), path).toBe(false);
});
