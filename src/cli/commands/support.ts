import { existsSync } from 'node:fs';
import { resolve } from 'node:path';
import { gzipSync } from 'node:zlib';
import { renderInMemory } from '../../directory/cluster-directory.ts';
import { ignoreSecretFiles } from '../../directory/git/gitignore.ts';
import { selectNodes } from '../../directory/select-nodes.ts';
import { packageVersion } from '../../directory/workspace.ts';
import { statusOf } from '../../health/checks/status/status-of.ts';
import { plainText } from '../../util/advice.ts';
import { writeFileAtomic } from '../../util/atomic-file.ts';
import { BootstrapError, describeDiagnostic, diagnosticsOf } from '../../util/errors.ts';
import { packFiles } from '../../util/tar.ts';
import { count } from '../../util/text.ts';
import { emitYaml } from '../../util/yaml-emit.ts';
import { timeInName } from '../../workflows/backup/snapshot.ts';
import { readHistory } from '../../workflows/read-history.ts';
import { observeCluster } from '../../workflows/status/observe-cluster.ts';
import {
  localLogs,
  nodeReports,
  orError,
  redactor,
  type SupportFile,
  secretsIn,
  specWithoutSecrets,
} from '../../workflows/support.ts';
import type { OptionsOf } from '../command-parts.ts';
import type { SUPPORT_OPTIONS } from '../definitions/operate.ts';
import { processIo } from '../io.ts';
import { withRun } from '../run.ts';
import { openCluster, workspaceFor } from '../workspace.ts';
import { statusData } from './status.ts';

/** `support`: writes an archive for a bug report. Whatever cannot be read is replaced by its error. */
export async function support(options: OptionsOf<typeof SUPPORT_OPTIONS>): Promise<number> {
  const io = processIo(options);
  const workspace = workspaceFor(options);
  const name = `support-${timeInName(Date.now())}`;
  const file = resolve(options.out ?? `${name}.tar.gz`);
  if (existsSync(file))
    throw new BootstrapError('usage', `${workspace.show(file)} exists`, { hint: 'choose another file with --out' });

  const version = `bootstrap ${packageVersion()}, Node.js ${process.version}, ${process.platform} ${process.arch}`;
  const files: SupportFile[] = [['version.txt', version], ...localLogs(workspace.dir)];
  const secrets: string[] = [];
  const opened = await openCluster(options, 'keep')
    .then(renderInMemory)
    // an invalid cluster file is worth a report too; a missing one probably means the wrong directory
    .catch((error: unknown) => {
      if (!(error instanceof BootstrapError) || !existsSync(workspace.clusterFile)) throw error;
      files.push(['cluster.yaml.error', diagnosticsOf(error).map(describeDiagnostic).join('\n')]);
    });

  if (opened) {
    const { cluster, rendered } = opened;
    const { chosen, machines } = selectNodes(cluster, options.node);
    const shown = specWithoutSecrets(cluster);
    secrets.push(...shown.secrets, ...secretsIn(rendered.identities));
    files.push(['cluster.yaml', emitYaml({ metadata: { name: cluster.name }, spec: shown.spec })]);

    await withRun(io, { command: 'bootstrap support' }, async (run) => {
      const status = async () => {
        const observed = await observeCluster(run, { ...opened, chosen, machines });
        return JSON.stringify(statusData(statusOf(observed, observed.fileSets, Date.now())), null, 2);
      };
      const history = async () => JSON.stringify(await readHistory(run, opened), null, 2);
      const [statusFile, historyFile, nodeFiles] = await Promise.all([
        orError('status.json', status),
        orError('history.json', history),
        nodeReports(run, opened, chosen),
      ]);
      files.push(statusFile, historyFile, ...nodeFiles);
      run.signal.throwIfAborted();
    });
  }

  const redact = redactor(secrets);
  const entries = files.map(([path, text]) => ({
    path: `${name}/${path}`,
    content: Buffer.from(`${redact(plainText(text)).trimEnd()}\n`),
  }));
  await ignoreSecretFiles(workspace.dir, file);
  await writeFileAtomic(file, gzipSync(await packFiles(entries)), 0o600);

  const paths = files.map(([path]) => path);
  const errors = paths.filter((path) => path.endsWith('.error'));
  for (const path of errors) io.warn(`not everything could be read: see ${path} in the archive`);
  io.result({ file, files: paths, errors }, () => `${workspace.show(file)}: ${count(files.length, 'file')}`);
  io.note('Keys, tokens and passwords are hidden, but not names and addresses. Read it before you share it.');
  return 0;
}
