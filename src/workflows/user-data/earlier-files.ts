import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Workspace } from '../../operation/load-cluster.ts';
import { decode } from '../../publish/user-data/encode.ts';
import type { UserData } from '../../publish/user-data/user-data.ts';
import { type Diagnostic, warning } from '../../util/errors.ts';
import { groupByKey, listed } from '../../util/text.ts';
import { readSources } from './outdated.ts';
import type { UserDataRequest } from './request.ts';

/** With `--merge`, `cp1.yaml` becomes `cp1.mime`. Returns the former name, which the user's scripts may still read. */
export function nameWithoutMerge({ node, document: { extension } }: UserData): string | undefined {
  return extension.startsWith('mime') ? `${node}.${extension.replace('mime', 'yaml')}` : undefined;
}

/** Warns if user-data for no particular provider will overwrite files for a named one. Call it before the files are written. */
export function replacedFiles(
  { dir, show }: Workspace,
  { folder, output, settings }: UserDataRequest,
  made: readonly UserData[],
): readonly Diagnostic[] {
  if (output === 'stdout' || settings.provider !== 'none') return [];

  const sources = readSources(dir);
  const replaced: (readonly [provider: string, file: string])[] = [];
  for (const each of made) {
    const names = [`${each.node}.${each.document.extension}`];
    const formerName = nameWithoutMerge(each);
    if (formerName) names.push(formerName);

    for (const name of names) {
      const path = join(folder, name);
      const { provider = 'none' } = sources.get(path) ?? {};
      if (provider !== 'none') replaced.push([provider, show(path)]);
    }
  }

  return [...groupByKey(replaced)].map(([provider, files]) =>
    warning(
      `${listed(files)}: the user-data for ${provider} was overwritten, and may no longer fit`,
      `generate it again with --provider ${provider}; for a review, use a different --out`,
    ),
  );
}

const CLOUD_CONFIG_EXTENSIONS = ['yaml', 'yaml.gz', 'yaml.gz.b64', 'mime', 'mime.gz', 'mime.gz.b64'];

/** Cloud-configs of the same nodes from runs with other options, which are easily taken for the new ones. */
export function olderFiles(made: readonly UserData[], out: string, { show }: Workspace): readonly Diagnostic[] {
  const cloudConfigs = made.filter(({ document }) => CLOUD_CONFIG_EXTENSIONS.includes(document.extension));
  const older = cloudConfigs.flatMap((each) => {
    const otherExtensions = CLOUD_CONFIG_EXTENSIONS.filter((extension) => extension !== each.document.extension);
    const paths = otherExtensions.map((extension) => join(out, `${each.node}.${extension}`));
    return paths.filter((path) => existsSync(path) && !isCopy(path, each));
  });
  if (!older.length) return [];

  return [warning(`${listed(older.map(show))}: left from an earlier run`, 'delete what you no longer use')];
}

/** Whether the file is as current as the new user-data: identical, or the same node files in the other layout, such as a readable copy. */
function isCopy(path: string, { document, digest, layout }: UserData): boolean {
  try {
    const content = readFileSync(path);
    if (content.equals(document.content)) return true;

    const text = decode(content, path).toString();
    const layoutOfFile = text.includes('path: /etc/bootstrap/list') ? 'readable' : 'packed';
    return text.includes(`digest=${digest}`) && layoutOfFile !== layout;
  } catch {
    return false;
  }
}
