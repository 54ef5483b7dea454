import { spawnSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { copyFileSync, existsSync, readdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { afterEach, beforeEach, describe, expect, test, vi } from 'vitest';
import { unpackUserData } from '../compat/user-data.ts';
import { hasBucketTools, sharedBucket } from '../support/bucket.ts';
import { hasChartTools, realApi } from '../support/real-api.ts';
import { BUCKET, WRITER } from '../support/s3-server.ts';

// @module-tag slow: 25 s

describe.runIf(hasBucketTools() && hasChartTools())('user-data with a bucket', { timeout: 180_000 }, () => {
  const bucket = sharedBucket();
  const { dir, setSpec, run, apply, plan, send } = realApi();
  const uploaded = () => bucket.list('kubernetes/user-data/').map((key) => /([^/]*)-\w+\.bundle$/.exec(key)?.[1]);
  const useKey = (id?: string, secret?: string) => {
    vi.stubEnv('AWS_ACCESS_KEY_ID', id);
    vi.stubEnv('AWS_SECRET_ACCESS_KEY', secret);
  };
  const register = async (name: string) => {
    // both times are in whole seconds
    await delay(1100);
    await send('POST', '/api/v1/nodes', { metadata: { name } });
  };

  beforeEach(() => {
    const { AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY } = bucket.env();
    useKey(AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY);
    copyFileSync(join(bucket.dir, 'ca.crt'), join(dir, 'ca.crt'));
    const workers = ['w1', 'w2'].map((name, i) => ({ name, role: 'worker', addresses: [`192.0.2.2${i}`] }));
    setSpec({
      nodes: [{ name: 'cp1', addresses: ['192.0.2.11'], taints: [] }, ...workers],
      userData: { provider: 'aws', s3: { endpoint: bucket.endpoint, bucket: BUCKET, caFile: 'ca.crt' } },
    });
  });
  afterEach(() => void vi.unstubAllEnvs());

  test('uploads nothing for a dry run, a review, a pool or --url, and needs no access key for them', async () => {
    useKey();
    expect(await run(0, 'user-data', '--dry-run')).toContain('uploads the files');
    expect(await run(0, 'user-data', '--readable', '--out', 'review')).toContain('only for reading');
    await apply();
    await run(0, 'user-data', '--workers', 'pool', '--out', 'pool');
    expect((await unpackUserData(join(dir, 'pool'), 'pool.yaml.gz')).files.has('/etc/bootstrap/fetch')).toBe(false);

    const manual = () => run(0, 'user-data', '-q', '--url', 'https://127.0.0.1:1/', '--out', '-', '-o', 'json');
    expect(await manual()).toBe(await manual());
    expect(uploaded()).toEqual([]);
  });

  test('writes no user-data without a key that may upload and read', async () => {
    useKey();
    expect(await run(64, 'user-data', '--out', 'none')).toContain('AWS_ACCESS_KEY_ID');
    useKey(WRITER.id, WRITER.secret);
    expect(await run(1, 'user-data', '--node', 'w1', '--out', 'none')).toMatch(/GET .* HTTP 403/);
    expect(existsSync(join(dir, 'none'))).toBe(false);
  });

  test('uploads files that only the signed URL of their machine downloads, and reports when it expires', async () => {
    const output = await run(0, 'user-data', '--out', 'out');
    expect(Date.parse(/expire at (\S+Z)/.exec(output)?.[1] ?? '') - Date.now()).toBeGreaterThan(23 * 3_600_000);
    expect(output).not.toMatch(/X-Amz|upload \S+ to/);
    expect(readdirSync(join(dir, 'out')).filter((name) => name.endsWith('.bundle'))).toEqual([]);

    const { files } = await unpackUserData(join(dir, 'out'), 'cp1.yaml.gz');
    const text = (name: string) => String(files.get(`/etc/bootstrap/${name}`)?.content);
    writeFileSync(join(dir, 'fetch-ca.crt'), text('fetch-ca.crt'));
    const config = text('fetch').replace('/etc/bootstrap', dir);
    const download = (input: string) => spawnSync('curl', ['-gfsS', '-K', '-'], { input });
    expect(text('settings')).toContain(createHash('sha256').update(download(config).stdout).digest('hex'));
    expect(String(download(config.replace(/\?[^"]*/, '')).stderr)).toContain('403');
  });

  test('has an upload until the machine that it was made for has joined', async () => {
    await register('w1');
    await plan(0);
    expect(uploaded()).toEqual(['cp1', 'w1', 'w2']);

    expect(await apply()).toMatch(/warning: s3:\S+ is kept: the Node cp1 was not created after this upload/);
    expect(uploaded()).toEqual(['cp1', 'w2']);

    await register('w2');
    useKey();
    expect(await apply()).toMatch(/warning: the uploads of user-data .* were not deleted/);
    expect(uploaded()).toEqual(['cp1', 'w2']);
  });
});
