import { join } from 'node:path';
import { AGE_SUFFIX, openPkiStore } from '../../../pki/store.ts';
import { suggest } from '../../../util/advice.ts';
import { BootstrapError } from '../../../util/errors.ts';
import { processIo } from '../../io.ts';
import type { Parsed } from '../../option-table.ts';
import type { DIRECTORY } from '../../shared-options.ts';
import { unlockCopies } from '../../unlock.ts';
import { workspaceFor } from '../../workspace.ts';

/** `pki credential`: prints a certificate and its key for kubectl. admin.conf names this command as its credential plugin. */
export async function credential(options: Parsed<typeof DIRECTORY>, identity = ''): Promise<number> {
  if (process.stdout.isTTY) {
    throw new BootstrapError('usage', 'this prints a private key, and stdout is a terminal', {
      hint: `kubectl runs this command automatically: \`kubectl --kubeconfig ${identity}.conf get nodes\``,
    });
  }

  const io = processIo(options);
  const workspace = workspaceFor(options);
  // decrypt only this key, because kubectl runs this command every time
  await unlockCopies(io, workspace, [join(workspace.dir, 'pki', `${identity}.key${AGE_SUFFIX}`)]);

  const store = openPkiStore(workspace.dir);
  const certificate = store.read(`${identity}.crt`)?.text;
  const key = store.read(`${identity}.key`)?.text;
  if (certificate === undefined || key === undefined) {
    throw new BootstrapError('usage', `${workspace.show(join(store.directory, identity))}.crt and .key do not exist`, {
      hint: `kubeconfigs contain the path of the cluster directory: if you moved it, run ${suggest('bootstrap render')}`,
    });
  }

  const status = { clientCertificateData: certificate, clientKeyData: key };
  io.document(
    Buffer.from(JSON.stringify({ apiVersion: 'client.authentication.k8s.io/v1', kind: 'ExecCredential', status })),
  );
  return 0;
}
