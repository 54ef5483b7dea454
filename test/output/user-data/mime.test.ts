import { describe, expect, it } from 'vitest';
import { mimeDocument, withParts } from '../../../src/output/user-data/merge/merge.ts';
import { needTool } from '../../support/tools.ts';
import { handled } from './python.ts';

const SCRIPT = '#!/bin/sh\necho own\n';
const CONFIG = '#cloud-config\nruncmd:\n  - [sh, ours]\n';

describe.runIf(needTool('cloud-init'))('a document of several parts', () => {
  it('is split by cloud-init into exactly the original parts, whatever they contain', () => {
    const contents = [
      '',
      '\n',
      'a',
      'a\n',
      'a\n\n',
      '\n\na',
      'a\r\nb\r\n',
      'a\r',
      'grün 😀\u2028\n',
      '\t a \n',
      '--bootstrap\n--bootstrap--\n',
      '--bootstrap-1\n--bootstrap',
      'MIME-Version: 1.0\nContent-Type: multipart/mixed; boundary="x"\n\n--x\n\na\n--x--\n',
      'From me\n.\n',
      'x'.repeat(3000),
      'ü'.repeat(3000),
    ];
    const parts = contents.map((content, i) => ({ type: 'text/x-own', filename: `own-${i}.txt`, content }));
    expect(handled(mimeDocument(parts)).parts).toEqual(
      parts.map(({ type, filename, content }) => [type, filename, content]),
    );
  });

  it("runs the user's script before bootstrap's commands", () => {
    const { scripts, config } = handled(withParts(CONFIG, [{ type: 'text/x-shellscript', content: SCRIPT }]));
    expect(scripts).toEqual({ 'part-001': SCRIPT, start: expect.stringContaining('install.sh') });
    // cc_runcmd saves its script as `runcmd` in the same directory, and they run in this order
    expect(['runcmd', ...Object.keys(scripts)].sort()).toEqual(['part-001', 'runcmd', 'start']);
    expect(config).toEqual({ runcmd: [['sh', 'ours']] });
  });

  it('merges the lists of all cloud-configs, including those from other URLs', () => {
    const theirs =
      '#cloud-config\nhostname: other\npackages: [a]\nruncmd: [theirs]\nwrite_files: [{path: /a}]\nbootcmd: [theirs]\n';
    const ours = '#cloud-config\nhostname: cp1\nruncmd: [ours]\nwrite_files: [{path: /b}]\nbootcmd: [ours]\n';
    expect(handled(withParts(ours, [{ type: 'text/cloud-config', content: theirs }])).config).toEqual({
      hostname: 'cp1',
      packages: ['a'],
      runcmd: ['ours', 'theirs'],
      write_files: [{ path: '/b' }, { path: '/a' }],
      bootcmd: ['ours', 'theirs'],
    });
  });
});

describe('user-data', () => {
  it('declares several parts in its first line, and is the same for the same parts', () => {
    const own = [{ type: 'text/x-shellscript', content: SCRIPT }];
    expect(withParts(CONFIG, own).split('\n')[0]).toBe('MIME-Version: 1.0');
    expect(withParts(CONFIG, own)).toBe(withParts(CONFIG, own));
  });
});
