import { execFile, execFileSync } from 'node:child_process';
import { X509Certificate } from 'node:crypto';
import { once } from 'node:events';
import { cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { promisify } from 'node:util';
import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from 'vitest';
import { parse, stringify } from 'yaml';
import { newIdentity } from '../../../src/pki/age/age.ts';
import { BOOTSTRAP, emptyDir } from '../../support/cli.ts';
import { leftOut, needTool } from '../../support/tools.ts';
import { run, TIMEOUT_MS } from '../../world/commands.ts';
import { startWorld } from '../../world/world.ts';

const example = (name: string) => parse(readFileSync(new URL(`../../../docs/deploy/${name}`, import.meta.url), 'utf8'));

/** The scripts of a job, each for its own shell. `always`: it runs although an earlier one has failed. */
type Steps = readonly { readonly script: string; readonly always?: boolean }[];

/** What actions/checkout runs after it has fetched the commit. */
const CHECKOUT = { script: 'git submodule foreach --recursive true' };
const github = (job: string): Steps => [
  CHECKOUT,
  ...example('github.yml').jobs[job].steps.flatMap((step: { run?: string; if?: string }) =>
    step.run ? [{ script: step.run, always: step.if?.includes('!cancelled()') }] : [],
  ),
];
const gitlab = (job: string): Steps => [{ script: example('gitlab.yml')[job].script.join('\n') }];
const { initContainers, containers } = example('jobs/job.yaml').spec.template.spec;
const JOB: Steps = [...initContainers, ...containers].map(({ command }) => ({ script: command.at(-1) }));

/** The archive from `npm run release`. */
const IMAGE = process.env['IMAGE'];
if (!IMAGE) leftOut('set IMAGE to the image of a release, as root, to run the pipelines in docs/deploy in it');

// @module-tag slow: 85 s
describe.runIf(needTool('etcd') && needTool('sshd') && needTool('openssl') && needTool('curl'))(
  'the pipelines in docs/deploy',
  { timeout: TIMEOUT_MS },
  () => {
    const image = mkdtempSync(join(tmpdir(), 'bootstrap-image-'));
    beforeAll(async () => {
      vi.stubEnv('BOOTSTRAP_AGE_IDENTITY', (await newIdentity()).secret.reveal());
      if (!IMAGE) return;
      execFileSync('skopeo', ['copy', '--insecure-policy', `oci-archive:${IMAGE}`, `dir:${image}`]);
      mkdirSync(join(image, 'root'));
      for (const { digest } of JSON.parse(readFileSync(join(image, 'manifest.json'), 'utf8')).layers)
        execFileSync('tar', ['-xf', digest.replace('sha256:', ''), '-C', 'root'], { cwd: image });
      // every container runtime adds this file
      writeFileSync(join(image, 'root/etc/hosts'), '127.0.0.1 localhost\n');
    }, TIMEOUT_MS);
    afterAll(() => {
      vi.unstubAllEnvs();
      rmSync(image, { recursive: true });
    });

    /** A running cluster whose certificates are eleven months old, a clone with its directory, and a runner. */
    async function runner() {
      const world = await startWorld({ nodes: 1 });
      run(world.dir, ['init'], { status: 0 });
      run(world.dir, ['apply', '--yes'], { status: 0 });
      await world.age(25 * 86400);
      run(world.dir, ['pki', 'encrypt'], { status: 0 });
      const home = emptyDir();
      const clone = join(home, 'checkout');
      const git = (...args: readonly string[]) => execFileSync('git', args, { cwd: home, encoding: 'utf8' }).trim();
      git('init', '-q', '--bare', '-b', 'main', 'origin');
      git('init', '-q', '-b', 'main', clone);
      cpSync(world.dir, join(clone, 'clusters/canary'), { recursive: true });
      git('-C', clone, 'add', '--all');
      git('-C', clone, '-c', 'user.name=ann', '-c', 'user.email=ann@example.com', 'commit', '-qm', 'canary');
      git('-C', clone, 'clean', '-qfdx');
      git('-C', clone, 'remote', 'add', 'origin', join(home, 'origin'));
      git('-C', clone, 'push', '-q', 'origin', 'main');
      const commit = git('-C', clone, 'rev-parse', 'HEAD');
      writeFileSync(join(home, 'empty'), '');
      writeFileSync(join(home, 'bootstrap'), `#!/bin/sh\nexec '${process.execPath}' '${BOOTSTRAP}' "$@"\n`, {
        mode: 0o755,
      });
      const given = {
        ...{ CI_PIPELINE_SOURCE: 'schedule', CI_DEFAULT_BRANCH: 'main', CI_COMMIT_SHA: commit, GITHUB_SHA: commit },
        CI_MERGE_REQUEST_DIFF_BASE_SHA: commit,
        ...{
          SSH_KEY: join(home, 'empty'),
          SSH_KNOWN_HOSTS: join(home, 'empty'),
          REPOSITORY: join(home, 'origin'),
          REVISION: commit,
        },
      };
      const enter = `for dir in proc dev ${tmpdir().slice(1)}; do mkdir -p "$0/$dir"; mount --rbind "/$dir" "$0/$dir"; done
        exec chroot "$0" env -C "$PWD" PATH=/usr/bin "$@"`;
      /** Runs all steps like the service. @returns their output, and whether all have succeeded */
      const runSteps = async (steps: Steps, variables = {}, isInImage = Boolean(IMAGE)) => {
        const result = { stdout: '', isOk: true, stderr: '' };
        for (const { script, always } of steps) {
          if (!result.isOk && !always) continue;
          const moved = script.replace(
            /(?<![\w}])\/(?:root|work|snapshots)\b|\/dev\/(?=termination)/g,
            (path) => `${home}/${path === '/dev/' ? '' : path}`,
          );
          const env = { ...process.env, ...given, ...variables, HOME: home, PATH: `${home}:${process.env['PATH']}` };
          const [program = '', ...args] = [
            ...(isInImage ? ['unshare', '-m', 'sh', '-ec', enter, join(image, 'root')] : []),
            'sh',
            '-ec',
            moved,
          ];
          const ran = await promisify(execFile)(program, args, { cwd: clone, env }).catch((error) => error);
          Object.assign(result, {
            stdout: result.stdout + ran.stdout,
            stderr: result.stderr + ran.stderr,
            isOk: result.isOk && !ran.code,
          });
        }
        return result;
      };
      const daysLeft = () => {
        const { validTo } = new X509Certificate(world.node('cp1').read('/etc/kubernetes/pki/apiserver.crt') ?? '');
        return Math.round((Date.parse(validTo) - Date.now()) / 864e5);
      };
      return { world, home, clone, runSteps, daysLeft, pushed: () => git('-C', 'origin', 'log', '-1', '--format=%s') };
    }

    test('show the plan of a pull request, also with a new cluster, without keys', async () => {
      const { world, clone, runSteps } = await runner();
      cpSync(join(clone, 'clusters/canary'), join(clone, 'clusters/new'), { recursive: true });
      world.clusterFile({ scheduler: { extraArgs: { v: 4 } } });
      cpSync(join(world.dir, 'cluster.yaml'), join(clone, 'clusters/canary/cluster.yaml'));
      const commit = 'git add --all && git -c user.name=ann -c user.email=ann@example.com commit -qm edit';
      expect(await runSteps([{ script: commit }])).toMatchObject({ isOk: true });
      const PLAN = /^== clusters\/canary$.*--v=4.*^clusters\/new +new since/ms;
      const withoutKeys = { BOOTSTRAP_AGE_IDENTITY: undefined };
      const planned = await runSteps(github('plan'), withoutKeys);
      const { stdout: plan } = await runSteps([{ script: 'cat plan.txt; rm plan.txt' }]);
      expect(plan).toMatch(PLAN);
      expect(planned.isOk, plan).toBe(true);

      const comments: unknown[] = [];
      const server = createServer(async (request, response) => {
        const body = new URLSearchParams(await text(request)).get('body');
        comments.push([request.url, request.headers['private-token'], body]);
        response.end();
      }).listen(0, '127.0.0.1');
      onTestFinished(() => void server.close());
      await once(server, 'listening');
      expect(await runSteps(gitlab('plan'), withoutKeys)).toMatchObject({ isOk: true });
      const api = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
      const request = {
        COMMENT_TOKEN: 'token',
        CI_API_V4_URL: api,
        CI_PROJECT_ID: '7',
        CI_MERGE_REQUEST_IID: '8',
        no_proxy: '*',
      };
      // this job has the image of curl
      await runSteps(gitlab('comment'), request, false);
      expect(comments).toEqual([['/projects/7/merge_requests/8/notes', 'token', expect.stringMatching(PLAN)]]);
    });

    test('fail a pull request with a new worker until its keys are committed', async () => {
      const { clone, runSteps } = await runner();
      const path = join(clone, 'clusters/canary/cluster.yaml');
      const file = parse(readFileSync(path, 'utf8'));
      file.spec.nodes.push({ name: 'w1', role: 'worker', addresses: ['10.250.0.101'] });
      writeFileSync(path, stringify(file));
      const commit = 'git add clusters && git -c user.name=ann -c user.email=ann@example.com commit -qm edit';
      const arePassing = async () => {
        const withoutKeys = { BOOTSTRAP_AGE_IDENTITY: undefined };
        return [await runSteps(github('plan'), withoutKeys), await runSteps(gitlab('plan'), withoutKeys)].map(
          ({ isOk }) => isOk,
        );
      };

      await runSteps([{ script: commit }]);
      expect(await arePassing()).toEqual([false, false]);
      expect(readFileSync(join(clone, 'plan.txt'), 'utf8')).toMatch(/render\s+--dir\s+clusters\/canary`/);
      await runSteps([{ script: `bootstrap render --dir clusters/canary && ${commit}` }]);
      expect(await arePassing()).toEqual([true, true]);
    });

    test.each([
      ['GitHub', github('apply')],
      ['GitLab', gitlab('apply')],
    ])('%s: a scheduled run renews certificates, and fails until it can also commit them', async (_, steps) => {
      const { home, runSteps, daysLeft, pushed } = await runner();
      const hook = join(home, 'origin/hooks/pre-receive');
      writeFileSync(hook, '#!/bin/sh\nexit 1\n', { mode: 0o755 });
      expect(daysLeft()).toBe(25);
      const rejected = await runSteps(steps);
      expect([rejected.isOk, daysLeft(), pushed()], rejected.stderr).toEqual([false, 365, 'canary']);
      rmSync(hook);
      const accepted = await runSteps(steps);
      expect([accepted.isOk, pushed()], accepted.stderr).toEqual([true, 'Renew certificates']);
      expect((await runSteps(steps)).stdout).toContain('nothing to do');
    });

    test('the Kubernetes Job clones the repository, renews certificates and reports the result', async () => {
      const { home, runSteps, daysLeft } = await runner();
      expect(await runSteps(JOB)).toMatchObject({ isOk: true });
      expect([daysLeft(), readFileSync(join(home, 'termination-log'), 'utf8')]).toEqual([
        365,
        expect.stringContaining('cp1 is at revision'),
      ]);
    });
  },
);
