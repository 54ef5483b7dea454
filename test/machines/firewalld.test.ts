import { expect, onTestFinished, test } from 'vitest';
import { openFirewalld } from '../../src/machines/firewalld.ts';
import { replay } from '../recorded/recorded.ts';
import { FIREWALL_CMD } from '../support/firewalld.ts';
import { makeBox, PACKAGE } from '../support/node-box.ts';

function firewalldWith(program: string) {
  const box = makeBox();
  onTestFinished(() => box.remove());
  box.write('/usr/bin/firewall-cmd', program, 0o755);
  return openFirewalld(box.transport(), { packageDir: PACKAGE, signal: new AbortController().signal });
}

const ADDRESS = 'address=127.0.0.1';

test('only the rules that a change of the cluster file adds are missing, until they are opened', async () => {
  const firewalld = firewalldWith(FIREWALL_CMD);
  const first = [ADDRESS, 'port=6443/tcp', 'source=10.244.0.0/16'];
  const added = ['port=4789/udp', 'protocol=vrrp', 'source=fd00::/56'];
  await firewalld.open(first);
  expect(await firewalld.missing([...first, ...added])).toEqual(added);
  await firewalld.open([...first, ...added]);
  expect(await firewalld.missing([...first, ...added])).toEqual([]);
});

test('the answers of the real firewall-cmd are understood, and other output is an error', async () => {
  const rules = [ADDRESS, 'port=2380/tcp', 'port=1/tcp'];
  const answering = (situation: string) => firewalldWith(`#!/bin/sh\n${replay('firewall-cmd-2.3.1', situation)}`);
  expect(await answering('several questions').missing(rules)).toEqual(['port=1/tcp']);
  expect(await answering('several questions about the configuration').missing(rules)).toEqual(rules.slice(1));
  await expect(firewalldWith('#!/bin/sh\necho odd').missing(rules)).rejects.toThrow('does not report its rules: odd');
});

test('a stopped firewalld lacks nothing', async () => {
  expect(await firewalldWith('#!/bin/sh\nexit 252').missing([ADDRESS, 'port=6443/tcp'])).toEqual([]);
});
