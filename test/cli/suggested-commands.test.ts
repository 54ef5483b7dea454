import { describe, expect, test } from 'vitest';
import { program } from '../../src/cli/program.ts';
import { bootstrap, emptyDir, HA_OPTIONS } from '../support/cli.ts';

// @module-tag slow: 5 s

const words = (line: string) => line.split(' ');

function initialized(): string {
  const dir = emptyDir();
  expect(bootstrap(dir, 'init', '--dir', 'lab', ...HA_OPTIONS).status).toBe(0);
  return dir;
}

describe('a habit from another tool', () => {
  test('is accepted if its meaning is clear', () => {
    const dir = initialized();
    const printed = (line: string) => {
      const ran = bootstrap(dir, ...words(line));
      expect(ran.status, ran.stderr).toBe(0);
      return ran.stdout;
    };
    expect(printed('certs renew all --dry-run -q -d lab')).toMatch(/^would renew \d\d certificates/);
    expect(printed('-d lab -o json config show')).toBe(printed('config show -d lab -o json'));
    expect(printed('--dir=lab certs check-expiration')).toContain('apiserver');
  });
});

describe('a suggested command', () => {
  test('keeps the directory and the profiles', () => {
    const dir = initialized();
    const names = program(() => {}).commands.map((each) => each.name());
    const suggestion = new RegExp(`bootstrap (?:${names.join('|')})\\b.*?(?=\`|, | {3}|$)`, 'g');
    for (const line of [
      'user-data',
      'user-data --secrets none',
      'certs renew',
      'upgrade',
      'apply missing.json',
      'nodes add w1=10.0.0.21 --role worker --no-apply',
    ]) {
      const { stdout, stderr } = bootstrap(dir, ...words(`${line} --dir lab -p ha --profile small`));
      const suggested = `${stdout}${stderr}`.replaceAll(/\n */g, ' ').match(suggestion) ?? [];
      expect(suggested.length, line).toBeGreaterThan(0);
      for (const command of suggested) expect(command, line).toContain(' --dir lab --profile ha,small');
    }
  });

  test('of init keeps the profiles until the cluster file has them', () => {
    const dir = emptyDir();
    expect(bootstrap(dir, ...words('init --dir lab --profile ha,hardened')).stderr).toMatch(
      /`bootstrap init --profile ha,hardened .* --dir lab`/,
    );
    const { stdout } = bootstrap(dir, 'init', '--dir', 'lab', ...HA_OPTIONS);
    expect(stdout).toContain('bootstrap render --dir lab\n');
  });
});
