import { expect, test } from 'vitest';
import { batchRequests, pause } from '../../src/util/concurrency.ts';

test('an aborted signal ends a pause immediately', async () => {
  await expect(pause(3600_000, AbortSignal.abort())).resolves.toBeUndefined();
});

test('concurrent requests are combined, and every caller gets its own items', async () => {
  const questions: (readonly string[])[] = [];
  const read = batchRequests(async (all) => {
    questions.push(all);
    return new Map(all.flatMap((path) => (path === '/missing' ? [] : [[path, `what ${path} holds`] as const])));
  });
  const [one, other] = await Promise.all([read(['/a', '/missing']), Promise.resolve().then(() => read(['/b', '/a']))]);
  expect([...one.keys()]).toEqual(['/a']);
  expect([...other]).toEqual([
    ['/b', 'what /b holds'],
    ['/a', 'what /a holds'],
  ]);
  await read(['/a']);
  expect(questions).toEqual([['/a', '/missing', '/b'], ['/a']]);
});

test('if a combined request fails, it fails for all callers, and the next one is sent again', async () => {
  let fails = true;
  const read = batchRequests(async () => {
    if (fails) throw new Error('no answer');
    return new Map([['/a', 'a']]);
  });
  const outcomes = await Promise.allSettled([read(['/a']), read(['/b'])]);
  expect(outcomes.map(({ status }) => status)).toEqual(['rejected', 'rejected']);
  fails = false;
  expect((await read(['/a'])).get('/a')).toBe('a');
});
