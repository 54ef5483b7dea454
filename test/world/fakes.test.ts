import { expect, onTestFinished, test } from 'vitest';
import { fatalMessage } from '../../src/health/pods/problems.ts';
import { fatalLine } from './component/flags.ts';
import { freePorts, occupyPort } from './ports.ts';

test('the last line of a fake that crashes is recognized as a fatal error', () => {
  expect(fatalMessage(fatalLine('it is broken'))).toContain('it is broken');
});

test('the old port of a moved machine is taken as soon as its process has released it', async () => {
  const [port = 0] = await freePorts(1);
  const exiting = await occupyPort(port);
  setTimeout(() => exiting.close(), 50);

  const server = await occupyPort(port);
  onTestFinished(() => void server.close());
  expect(server.address()).toMatchObject({ port });
});
