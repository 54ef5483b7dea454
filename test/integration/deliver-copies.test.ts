import { existsSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { inGit, snapshot } from '../support/cli.ts';
import { deliverySite, RSYNC, ZX } from '../support/delivery-site.ts';
import { needTool } from '../support/tools.ts';

// @module-tag slow: 200 s

const ok = { status: 0 };
const failsWith = (text: string) => ({ status: expect.toBeOneOf([1, 76]), stderr: expect.stringContaining(text) });
const pod = (name: string, image: string, namespace = 'default') => ({
  manifest: {
    apiVersion: 'v1',
    kind: 'Pod',
    metadata: { name, namespace },
    spec: { containers: [{ name, image }] },
  },
  nodes: ['w1'],
});

describe.runIf(process.platform === 'linux' && needTool('rsync'))('the recipes', { timeout: 300_000 }, () => {
  test.runIf(needTool('faketime'))('record a renewal, and stop in a copy from before it', async () => {
    const { dir, sh, installed } = await deliverySite();
    sh('rm -r pki nodes *.conf; faketime -f -300d bootstrap init; mkdir job; cp -a cluster.yaml pki nodes *.conf job');
    expect(sh(`${RSYNC} cp1 w1; bootstrap certs renew -q`)).toMatchObject({
      stderr: expect.stringContaining('not been seen'),
    });
    expect(sh(`${RSYNC} cp1 w1`)).toMatchObject(ok);
    expect(existsSync(join(dir, 'pki/undelivered.json'))).toBe(false);
    expect(existsSync(join(dir, '.bootstrap-unapplied'))).toBe(false);

    const renewed = installed('cp1');
    for (const recipe of [RSYNC, 'sh ../old/deliver.sh', `${ZX} files`])
      expect(sh(`cd job; ${recipe} cp1`)).toMatchObject(failsWith('cp1 has newer'));
    expect(installed('cp1')).toEqual(renewed);

    // the advice for a lost newer copy
    expect(sh(`cd job; bootstrap certs renew; ${RSYNC} cp1`)).toMatchObject(ok);
    expect(installed('cp1')).toEqual(snapshot(join(dir, 'job/nodes/cp1')));
  });

  test('bring no CA back that a rollback has removed', async () => {
    const { sh, installed } = await deliverySite();
    const next = (option = '') => `bootstrap certs rotate-ca etcd --next-phase --yes ${option}; ${RSYNC} cp1`;
    expect(sh(`${RSYNC} cp1; ${next()}; mkdir job; cp -a cluster.yaml pki nodes *.conf job`)).toMatchObject(ok);
    expect(sh(next('--rollback'))).toMatchObject(ok);

    const rolledBack = installed('cp1');
    const steps = `bootstrap certs rotate-ca --status -o json >phase.json; ${ZX} steps phase.json --from 2`;
    for (const command of [`${RSYNC} cp1`, steps])
      expect(sh(`cd job; ${command}`)).toMatchObject(failsWith('has newer records'));
    expect(installed('cp1')).toEqual(rolledBack);
  });

  test('fail again while a changed API server is down', async () => {
    const { sh } = await deliverySite();
    const change = 'bootstrap render --set spec.imageRepository=example.com/typo; : >api-down';
    expect(sh(`${RSYNC} cp1; ${change}`)).toMatchObject(ok);
    for (const _ of [1, 2]) expect(sh(`${RSYNC} cp1`)).toMatchObject(failsWith('is not ready'));
    expect(sh(`bootstrap render; rm api-down; ${RSYNC} cp1`)).toMatchObject(ok);
  });

  test('install a wiped machine for a new cluster, also after a failed attempt', async () => {
    const { sh, write } = await deliverySite();
    const wipe = 'rm -r machines/cp1/etc/kubernetes machines/cp1/var/lib/kubelet pki nodes *.conf';
    expect(sh(`${RSYNC} cp1; ${wipe}; bootstrap init --no-color; : >api-down`)).toMatchObject(ok);

    write('bin/systemctl', '#!/bin/sh\n[ "$1" != is-active ] || [ -e "$SITE/repaired" ]');
    expect(sh(`${RSYNC} cp1`)).toMatchObject(failsWith('the kubelet does not run'));
    expect(sh(`: >repaired; ${RSYNC} cp1`)).toMatchObject(ok);
  });

  test.for([RSYNC, 'sh old/deliver.sh'])('%s renews without an API after a change has succeeded', async (recipe) => {
    const { sh } = await deliverySite();
    const change = `bootstrap render --set spec.scheduler.extraArgs.v=3; ${recipe} cp1`;
    const renewal = `bootstrap certs renew --set spec.scheduler.extraArgs.v=3; ${recipe} cp1`;
    expect(sh(`${recipe} cp1; ${change}; : >api-down; ${renewal}`)).toMatchObject(ok);
  });

  test("fail for a user's changed static pod that is down, but only after all nodes have their files", async () => {
    const { dir, sh, run, installed } = await deliverySite({ staticPods: [pod('web', 'web:1')] });
    const set = (...pods: object[]) => ['--set', `spec.staticPods=${JSON.stringify(pods)}`];
    expect(sh(`${RSYNC} w1 cp1`)).toMatchObject(ok);

    run(0, 'certs', 'renew', ...set(pod('web', 'typo:2')));
    for (const _ of [1, 2]) expect(sh(`${RSYNC} w1 cp1`)).toMatchObject(failsWith('default/web-w1 is not ready'));
    expect(installed('cp1')).toEqual(snapshot(join(dir, 'nodes/cp1')));

    // admission may reject a mirror pod, but not in kube-system
    run(0, 'render', ...set(pod('web', 'unmirrored:3')));
    expect(sh(`${RSYNC} w1`)).toMatchObject({ status: 0, stderr: expect.stringContaining('was not checked') });
    run(0, 'render', ...set(pod('agent', 'unmirrored:3', 'kube-system')));
    expect(sh(`${RSYNC} w1`)).toMatchObject(failsWith('agent-w1 is not ready'));
  });

  test.runIf(process.getuid?.() === 0).for([
    ['rsync', RSYNC],
    ['zx', `${ZX} files`],
  ])('%s gives etcd its keys and data', async ([, recipe]) => {
    const { dir, sh } = await deliverySite({ leastPrivilege: true });
    const owners = () =>
      ['etc/kubernetes/etcd/server.key', 'var/lib/etcd', 'etc/kubernetes/pki/ca.key'].map(
        (path) => statSync(join(dir, 'machines/cp1', path)).uid,
      );
    for (const before of ['true', 'bootstrap certs renew']) {
      expect(sh(`${before}; ${recipe} cp1`)).toMatchObject(ok);
      expect(owners()).toEqual([232, 232, 0]);
    }
  });

  test.runIf(needTool('age'))(
    'deliver encrypted keys through a pipe, or from a directory that git ignores',
    async () => {
      const { dir, sh, installed } = await deliverySite();
      const rendered = snapshot(join(dir, 'nodes/cp1'));
      const unlocked = (command: string) => sh(`export BOOTSTRAP_AGE_IDENTITY=$SITE/id; ${command}`);
      expect(unlocked('age-keygen -o id; bootstrap pki encrypt')).toMatchObject(ok);

      expect(unlocked(`${RSYNC} cp1`)).toMatchObject(failsWith('render --out DIR'));
      expect(unlocked('sh old/deliver.sh cp1').status).not.toBe(0);
      expect(installed('cp1')).toEqual({});
      expect(unlocked(`${ZX} files cp1`)).toMatchObject(ok);
      expect(installed('cp1')).toEqual(rendered);
      expect(sh('grep -rl "PRIVATE KEY" pki nodes *.conf').stdout).toBe('');

      const fromDirectory = 'sh plain/.delivery/deliver.sh cp1';
      expect(unlocked(`bootstrap render --out plain; bootstrap certs renew; ${fromDirectory}`)).toMatchObject(
        failsWith('render --out plain`, and repeat'),
      );
      expect(unlocked(`bootstrap render --out plain; ${fromDirectory}`)).toMatchObject(ok);
      expect(installed('cp1')).toEqual(snapshot(join(dir, 'plain/cp1')));
      expect(inGit(dir).filter((path) => path.startsWith('plain/'))).toEqual([]);

      // an edit that was not rendered
      expect(unlocked(`sed -i 's/"bind-address"/"v": 3, &/' cluster.yaml; ${ZX} files cp1`)).toMatchObject(
        failsWith('render` first'),
      );
    },
  );
});
