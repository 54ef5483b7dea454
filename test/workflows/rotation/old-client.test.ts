import { writeFileSync } from 'node:fs';
import { expect, test } from 'vitest';
import { beginJournal } from '../../../src/pki/rotation/journal.ts';
import { openPlainStore } from '../../../src/pki/store.ts';
import { issueTestClient, readRotatedAuthorities } from '../../../src/workflows/rotation/old-clients.ts';
import { companyPki } from '../../support/company-ca.ts';
import { openssl, temporaryDirectory } from '../../support/pki-tools.ts';
import { needTool } from '../../support/tools.ts';

test.runIf(needTool('openssl'))(
  'the client of the final check would get into a server that trusts only the root',
  async () => {
    const dir = temporaryDirectory();
    const company = companyPki(dir);
    const root = company.issue('root');
    company.issue('policy', { by: 'root' });
    company.issue('pki/ca', { by: 'policy', subject: '/CN=issuing' });
    company.concat('pki/ca-chain.crt', 'root.crt', 'policy.crt');
    const [old] = readRotatedAuthorities(openPlainStore(dir), beginJournal(['kubernetes'], new Date()), 'removed');
    const sent = company.path('sent.crt');
    writeFileSync(sent, old?.key ? (await issueTestClient(old, old.key)).certificate : '');
    expect(openssl(['verify', '-CAfile', root, '-untrusted', sent, sent])).toContain('OK');
  },
);
