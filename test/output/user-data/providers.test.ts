import { spawnSync } from 'node:child_process';
import { describe, expect, test } from 'vitest';
import { type Form, type HandOver, PROVIDERS, type ProviderName } from '../../../src/output/user-data/providers.ts';

const names = Object.keys(PROVIDERS) as ProviderName[];

const variablePart = (how: HandOver): string => (how.kind === 'tool' ? how.options : how.text);

describe.each(names)('%s', (name) => {
  const provider = PROVIDERS[name];

  test('has complete sentences about who can read user-data there and how to restrict that', () => {
    for (const text of [provider.readBy, provider.narrow ?? []].flat()) expect(text).toMatch(/^[A-Z].*\.$/s);
    if (provider.servesNoUserData) expect(provider.narrow).toBeDefined();
  });

  test('has a command that contains the file name', () => {
    for (const form of ['plain', 'gzip', 'gzip+base64'] satisfies Form[]) {
      expect(variablePart(provider.handOver({ file: 'out/cp1.yaml', form, format: 'cloud-config' }))).toContain(
        'out/cp1.yaml',
      );
    }
  });
});

test.each(['aws', 'gcp', 'openstack', 'hetzner', 'digitalocean', 'vsphere', 'oracle'] as const)(
  'a file name with spaces and quotes remains a single argument of the command for %s',
  (name) => {
    const file = "it's here/cp 1.yaml";
    const options = variablePart(PROVIDERS[name].handOver({ file, form: 'gzip', format: 'cloud-config' }));
    const { stdout } = spawnSync('sh', ['-c', `printf '%s\\n' ${options}`], { encoding: 'utf8' });
    expect(stdout.split('\n').some((word) => word.endsWith(file))).toBe(true);
  },
);

test('binary data is passed to aws with fileb://, because file:// is read as text', () => {
  const command = PROVIDERS.aws.handOver({ file: 'cp1.yaml.gz', form: 'gzip', format: 'cloud-config' });
  expect(command).toEqual({
    kind: 'tool',
    command: 'aws ec2 run-instances',
    options: '--user-data fileb://cp1.yaml.gz',
  });
});

test('az, which only supports text, is not recommended for binary data', () => {
  const handOver = (form: Form) => PROVIDERS.azure.handOver({ file: 'cp1.yaml', form, format: 'cloud-config' });
  expect(handOver('plain')).toEqual({ kind: 'tool', command: 'az vm create', options: '--custom-data cp1.yaml' });
  expect(handOver('gzip')).toEqual({ kind: 'description', text: expect.stringContaining('filebase64("cp1.yaml")') });
});

test('the encoding is declared if the provider requires it, and only then', () => {
  const handOver = (name: ProviderName, form: Form) =>
    variablePart(PROVIDERS[name].handOver({ file: 'f', form, format: 'cloud-config' }));
  expect(handOver('gcp', 'plain')).not.toContain('encoding');
  expect(handOver('gcp', 'gzip+base64')).toContain('user-data-encoding=base64');
  expect(handOver('vsphere', 'plain')).not.toContain('encoding');
  expect(handOver('vsphere', 'gzip+base64')).toContain('guestinfo.userdata.encoding=gzip+base64');
});

test('in vSphere, Ignition reads its config from a separate key', () => {
  const command = PROVIDERS.vsphere.handOver({ file: 'cp1.ign', form: 'plain', format: 'ignition' });
  expect(variablePart(command)).toContain('-f guestinfo.ignition.config.data=cp1.ign');
});
