import { existsSync } from 'node:fs';
import { join } from 'node:path';
import type { Workspace } from '../../../directory/workspace.ts';
import { type Diagnostic, warning } from '../../../util/errors.ts';
import { groupByKey, listed } from '../../../util/text.ts';
import type { UserData, UserDataSettings } from '../user-data.ts';
import { lastingOptions, readSources } from './outdated.ts';
import { isNoCloudSeed, type UserDataRequest } from './request.ts';

/** Warnings about files that earlier runs of `user-data` have written with different options. */

/** Warns if files will be overwritten that were generated with options that this run lacks. Call it before writing. */
export function replacedFiles(
  { dir, show }: Workspace,
  request: UserDataRequest,
  made: readonly UserData[],
): readonly Diagnostic[] {
  const { folder, output, settings } = request;
  if (output === 'stdout') return [];

  const sources = readSources(dir);
  const names = made.map(({ node, document }) =>
    isNoCloudSeed(request) ? `${node}/user-data` : `${node}.${document.extension}`,
  );

  const providers: (readonly [provider: string, file: string])[] = [];
  const dropped: (readonly [options: string, file: string])[] = [];
  for (const path of names.map((name) => join(folder, name))) {
    const { provider = 'none', options = [] } = sources.get(path) ?? {};
    if (provider !== 'none' && settings.provider === 'none') providers.push([provider, show(path)]);

    const missing = options.filter((option) => isDropped(option, settings));
    if (missing.length) dropped.push([missing.join(' '), show(path)]);
  }

  const was = request.dryRun ? 'would be' : 'was';
  const hint = (options: string) => `generate it again with ${options}; for a review, use a different --out`;
  return [
    ...[...groupByKey(providers)].map(([provider, files]) =>
      warning(
        `${listed(files)}: the user-data for ${provider} ${was} overwritten, and may no longer fit`,
        hint(`--provider ${provider}`),
      ),
    ),
    ...[...groupByKey(dropped)].map(([options, files]) => {
      const keys = options.includes('--secrets') ? ' by one that gives access to private keys' : '';
      return warning(`${listed(files)}: the user-data with ${options} ${was} overwritten${keys}`, hint(options));
    }),
  ];
}

/** Whether this run lacks an option of the earlier run, and has no deliberate replacement for it. */
function isDropped(option: string, settings: UserDataSettings): boolean {
  // `--secrets none` adds no keys, and a different distribution was chosen on purpose
  if (option.startsWith('--secrets') && settings.secrets.kind === 'none') return false;
  if (option.startsWith('--distribution') && settings.distribution) return false;
  return !lastingOptions(settings).includes(option);
}

const CLOUD_CONFIG_EXTENSIONS = ['yaml', 'yaml.gz', 'yaml.gz.b64', 'mime', 'mime.gz', 'mime.gz.b64'];

/** Cloud-configs of the same nodes from runs with other options, which are easily taken for the new ones. */
export function olderFiles(made: readonly UserData[], out: string, { show }: Workspace): readonly Diagnostic[] {
  const cloudConfigs = made.filter(({ document }) => CLOUD_CONFIG_EXTENSIONS.includes(document.extension));
  const older = cloudConfigs.flatMap((each) => {
    const otherExtensions = CLOUD_CONFIG_EXTENSIONS.filter((extension) => extension !== each.document.extension);
    const paths = otherExtensions.map((extension) => join(out, `${each.node}.${extension}`));
    return paths.filter((path) => existsSync(path));
  });
  if (!older.length) return [];

  return [warning(`${listed(older.map(show))}: left from an earlier run`, 'delete what you no longer use')];
}
