import { join, resolve } from 'node:path';
import { renderClusterDirectory } from '../../../directory/cluster-directory.ts';
import { prepareSecretFiles } from '../../../directory/git/gitignore.ts';
import { guardPki } from '../../../directory/keys/guard-pki.ts';
import type { Workspace } from '../../../directory/workspace.ts';
import { inventoryOf } from '../../../directory/write/certificates.ts';
import { type ExportedAuthority, exportAuthorities, renderedKeys } from '../../../pki/external/export.ts';
import type { PkiInventory } from '../../../pki/inventory.ts';
import { checkExternalCa } from '../../../pki/inventory.ts';
import type { AuthorityName } from '../../../pki/pki.ts';
import { rejectDuringRotation } from '../../../pki/rotation/journal.ts';
import { isEncrypted, openPkiStore } from '../../../pki/store.ts';
import { failWith } from '../../../pki/stored.ts';
import { suggest, suggestLine } from '../../../util/advice.ts';
import { removeFiles } from '../../../util/atomic-file.ts';
import { BootstrapError } from '../../../util/errors.ts';
import { didYouMean } from '../../../util/text.ts';
import type { OptionsOf } from '../../command-parts.ts';
import type { CERTS_EXPORT_OPTIONS } from '../../definitions/certs.ts';
import type { Io } from '../../io.ts';
import { reportDiagnostics, wrap } from '../../output/format.ts';
import { confirm } from '../../rollout/rollout-request.ts';
import { unlockCopies } from '../../unlock.ts';
import { openCluster, withLock } from '../../workspace.ts';

type ExportOptions = OptionsOf<typeof CERTS_EXPORT_OPTIONS>;

/** `certs export`: copies certificates and keys of CAs; `--remove-key` then deletes the keys here. */
export async function certsExport(options: ExportOptions, ...names: readonly string[]): Promise<number> {
  const { io, workspace, config } = await openCluster(options, 'keep-pods');
  await unlockCopies(io, workspace, [options.out]);
  const inventory = inventoryOf(workspace, config.cluster);
  const chosen = authorityNames(inventory, names);
  const out = resolve(options.out);
  const removesKeys = options.removeKey === true;
  if (removesKeys)
    failWith(
      chosen.flatMap((name) => checkExternalCa(inventory, name, '--remove-key')),
      '--remove-key',
    );

  const exportAndRemove = async () => {
    const store = openPkiStore(workspace.dir);
    rejectDuringRotation(store, 'exported');
    // rendering follows the removal of the keys, so check now that pki/ has all that it needs
    if (removesKeys) guardPki({ workspace, config }, inventory, store, { removesKeys });

    const authorities = inventory.authorities.filter(({ name }) => chosen.includes(name));
    await prepareSecretFiles(
      workspace.dir,
      authorities.map(({ path }) => join(out, `${path}.key`)),
    );
    const exported = await exportAuthorities(inventory, store, chosen, out);
    if (!removesKeys) return { exported, warnings: [] };

    io.note(removalText(exported, workspace, io));
    await confirm(io, 'Delete the keys here?', { yes: options.yes });

    // Delete the copies in nodes/ first. After an interruption, a key that exists only there would be reported as lost from pki/.
    const nodes = config.cluster.controlPlaneNodes.map(({ name }) => name);
    for (const { entry } of exported) {
      await removeFiles(renderedKeys(join(workspace.dir, 'nodes'), nodes, entry));
      await store.remove([`${entry.path}.key`]);
    }

    const { warnings } = await renderClusterDirectory(workspace, config, { removesKeys: true });
    return { exported, warnings };
  };
  const { exported, warnings } = await withLock(workspace.dir, 'bootstrap certs export', io, exportAndRemove);

  reportDiagnostics([...config.warnings, ...warnings], io);
  const copyOf = ({ entry }: ExportedAuthority) => workspace.show(join(out, entry.path));
  const data = exported.map((each) => ({
    name: each.entry.name,
    certificate: `${copyOf(each)}.crt`,
    key: `${copyOf(each)}.key${isEncrypted(join(workspace.dir, 'pki')) ? '.age' : ''}`,
    wasThere: each.written.length === 0,
    removed: removesKeys,
  }));
  const lines = data.map(
    ({ name, certificate, key, wasThere }) => `${name}: ${certificate} and ${key}${wasThere ? ' existed already' : ''}`,
  );
  if (removesKeys) lines.push(...removedLines(exported, workspace, out, io));
  io.result({ directory: workspace.show(out), authorities: data }, () => lines);
  return 0;
}

function authorityNames({ authorities }: PkiInventory, names: readonly string[]): readonly AuthorityName[] {
  const all = authorities.map(({ name }) => name);
  if (names.includes('all')) return all;
  const unknown = names.find((name) => !all.some((each) => each === name));
  if (unknown === undefined) return all.filter((name) => names.includes(name));
  throw new BootstrapError('usage', `unknown CA ${JSON.stringify(unknown)}`, {
    hint: didYouMean(unknown, all) ?? `CAs: ${all.join(', ')}, or all`,
  });
}

const keyFiles = (exported: readonly ExportedAuthority[], { dir, show }: Workspace): string =>
  exported.map(({ entry }) => show(join(dir, 'pki', `${entry.path}.key`))).join(', ');

const hasClusterCa = (exported: readonly ExportedAuthority[]) =>
  exported.some(({ entry }) => entry.name === 'kubernetes');

const WITHOUT_CLUSTER_CA_KEY = `The next ${suggest('bootstrap apply')} also deletes the key of the cluster CA on the control-plane nodes. The controller-manager then signs no kubelet certificates: no worker can join, and existing workers need a different signer before their certificates expire.`;

function removalText(exported: readonly ExportedAuthority[], workspace: Workspace, { columns }: Io): string {
  const paragraphs = [
    `This deletes ${keyFiles(exported, workspace)}. To renew certificates of these CAs, you will need ${suggest('bootstrap certs csr')} and \`certs import\`.`,
  ];
  if (hasClusterCa(exported)) paragraphs.push(WITHOUT_CLUSTER_CA_KEY);
  return paragraphs.flatMap((text) => wrap(text, columns)).join('\n');
}

function removedLines(exported: readonly ExportedAuthority[], workspace: Workspace, out: string, io: Io) {
  const lines = [
    `deleted ${keyFiles(exported, workspace)}`,
    ...wrap(
      `${suggest(`bootstrap certs import ${workspace.show(out)}${io.clusterFlags}`)} restores the keys.`,
      io.columns,
    ),
  ];
  if (hasClusterCa(exported))
    lines.push(
      '',
      'Next',
      `  ${suggestLine(`bootstrap apply${io.clusterFlags}`)}    also deletes it on the control-plane nodes`,
    );
  return lines;
}
