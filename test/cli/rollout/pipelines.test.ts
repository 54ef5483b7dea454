import { execFile, execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { cpSync, mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { promisify } from 'node:util';
import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from 'vitest';
import { parse } from 'yaml';
import { newIdentity } from '../../../src/pki/age/age.ts';
import { BOOTSTRAP, emptyDir } from '../../support/cli.ts';
import { needTool } from '../../support/tools.ts';
import { run, sharedWorld, TIMEOUT_MS } from '../../world/commands.ts';

const example = (name: string) => parse(readFileSync(new URL(`../../../docs/deploy/${name}`, import.meta.url), 'utf8'));
const github = (job: string): string[] => example('github.yml').jobs[job].steps.flatMap(({ run = [] }) => run);
const gitlab = (job: string): string[] => example('gitlab.yml')[job].script;

// @module-tag slow: 40 s
describe.runIf(needTool('etcd') && needTool('sshd') && needTool('openssl') && needTool('curl'))(
  'the pipelines in docs/deploy',
  { timeout: TIMEOUT_MS },
  () => {
    const given = sharedWorld(1);
    beforeAll(async () => {
      vi.stubEnv('BOOTSTRAP_AGE_IDENTITY', (await newIdentity()).secret.reveal());
      run(given().dir, ['pki', 'encrypt'], { status: 0 });
      run(given().dir, ['apply', '--yes'], { status: 0 });
    }, TIMEOUT_MS);
    afterAll(() => void vi.unstubAllEnvs());

    /** A clone with the cluster `canary`, and a function that runs scripts in it like a runner. */
    function runner() {
      const home = emptyDir();
      const clone = join(home, 'clone');
      const git = (...args: readonly string[]) => execFileSync('git', args, { cwd: home, encoding: 'utf8' });
      git('init', '-q', '--bare', '-b', 'main', 'origin');
      git('init', '-q', '-b', 'main', clone);
      cpSync(given().dir, join(clone, 'clusters/canary'), { recursive: true });
      git('-C', clone, 'add', '--all');
      git('-C', clone, '-c', 'user.name=ann', '-c', 'user.email=ann@example.com', 'commit', '-qm', 'canary');
      git('-C', clone, 'clean', '-qfdx');
      git('-C', clone, 'remote', 'add', 'origin', join(home, 'origin'));
      mkdirSync(join(home, 'bin'));
      symlinkSync(BOOTSTRAP, join(home, 'bin/bootstrap'));
      const sh = async (lines: readonly string[], variables = {}) => {
        const script = lines.join('\n').replaceAll('/root/', `${home}/`).replace('canary eu us', 'canary');
        const env = { ...process.env, ...variables, HOME: home, PATH: `${home}/bin:${process.env['PATH']}` };
        return (await promisify(execFile)('sh', ['-ec', script], { cwd: clone, env })).stdout;
      };
      return { home, clone, sh, pushed: () => git('-C', 'origin', 'log', '-1', '--format=%s', '--name-only') };
    }

    test('show the plan of a pull request, without keys', async () => {
      given().clusterFile({ scheduler: { extraArgs: { v: 4 } } });
      onTestFinished(() => void given().clusterFile({}));
      const { home, clone, sh } = runner();
      const file = join(home, 'kubeconfigs');
      await sh([
        'bootstrap kubeconfig ci --dir clusters/canary --out clusters/canary/ci.conf',
        `tar -cz clusters/*/ci.conf | base64 -w 0 >${file}; rm clusters/*/ci.conf`,
      ]);
      const PLAN = /^clusters\/canary +changes on cp1; restarts kube-scheduler/m;
      const withoutKeys = { BOOTSTRAP_AGE_IDENTITY: undefined };
      await sh(github('plan'), { ...withoutKeys, KUBECONFIGS: readFileSync(file, 'utf8') });
      expect(await sh(['cat plan.txt', 'rm plan.txt clusters/*/ci.conf'])).toMatch(PLAN);

      const comments: unknown[] = [];
      const server = createServer(async (request, response) => {
        const body = new URLSearchParams(await text(request)).get('body');
        comments.push([request.url, request.headers['private-token'], body]);
        response.end();
      }).listen(0, '127.0.0.1');
      onTestFinished(() => void server.close());
      await once(server, 'listening');
      await sh([...gitlab('plan'), ...gitlab('comment')], {
        ...withoutKeys,
        KUBECONFIGS: file,
        COMMENT_TOKEN: 'token',
        CI_API_V4_URL: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
        CI_PROJECT_ID: '7',
        CI_MERGE_REQUEST_IID: '8',
        no_proxy: '*',
      });
      expect(comments).toEqual([['/projects/7/merge_requests/8/notes', 'token', expect.stringMatching(PLAN)]]);
      expect(readFileSync(join(clone, 'plan.txt'), 'utf8')).toMatch(PLAN);
    });

    test.each([
      ['GitHub', github],
      ['GitLab', gitlab],
    ])('%s: a scheduled run commits renewed certificates and applies them', async (name, script) => {
      // the certificates no longer match
      given().clusterFile({ apiServer: { certSANs: ['127.0.0.1', `${name.toLowerCase()}.example.org`] } });
      const { home, sh, pushed } = runner();
      const empty = join(home, 'empty');
      writeFileSync(empty, '');
      const variables = { CI_PIPELINE_SOURCE: 'schedule', CI_DEFAULT_BRANCH: 'main' };
      const secrets = { SSH_KEY: empty, SSH_KNOWN_HOSTS: empty };
      expect(await sh(script('apply'), { ...variables, ...secrets })).toContain('cp1 is at revision');
      expect(pushed()).toMatch(/^Renew certificates\n\nclusters\/canary\/pki\/nodes\/cp1\/apiserver\.crt\n/);
      expect(await sh(script('apply'), { ...variables, ...secrets })).toContain('nothing to do');
    });
  },
);
