import { resolve } from 'node:path';
import type { Workspace } from '../directory/workspace.ts';
import { bucketOf } from '../output/user-data/user-data.ts';
import { makeUserData, newTokenText } from '../output/user-data/workflow/command.ts';
import { TO_STDOUT } from '../output/user-data/workflow/write-files.ts';
import { directoryAccess } from '../session/caller.ts';
import { BootstrapError, warning } from '../util/errors.ts';
import { forRenewal, loadForCertificates, loadForRenewal } from '../workflows/certs/load.ts';
import { selectRenewal } from '../workflows/certs/select.ts';
import { clusterFileText } from '../workflows/init/from-object.ts';
import { initCluster } from '../workflows/init/init.ts';
import { completeFileSets } from '../workflows/render/complete-files.ts';
import { renderDirectory } from '../workflows/render/render.ts';
import { listRenewed, renewInDirectory, restartsOf } from '../workflows/render/renew.ts';
import type * as Api from './api.ts';
import { call } from './call.ts';
import { CREATE, checkOptions, checkValue, LOAD, locationOf, RENEW, USER_DATA } from './options.ts';

/** The entry of the library. api.ts declares and describes its functions. */

export { enterNextPhase } from './rotation.ts';
export { BootstrapError };

export const createCluster: typeof Api.createCluster = async (dir, file, given = {}) => {
  checkValue('the directory', dir, 'text');
  const options = checkOptions(given, CREATE);
  const source = { kind: 'object', description: {}, text: clusterFileText(file) } as const;

  return call({ ...options, dir: resolve(dir) }, async (caller, workspace) => {
    const access = directoryAccess(caller, workspace, 'bootstrap init', {});
    const { config, rendered } = await initCluster(workspace, { source, pkiDir: undefined, dryRun: false }, access);
    caller.report([...config.warnings, ...rendered.warnings]);
    return handleOf(workspace, options);
  });
};

export const loadCluster: typeof Api.loadCluster = async (dir, given = {}) => {
  checkValue('the directory', dir, 'text');
  const options = checkOptions(given, LOAD);

  return call(
    { ...options, dir: resolve(dir), file: options.file && resolve(options.file) },
    async (caller, workspace) => {
      caller.report(forRenewal(await loadForCertificates(workspace, {})).warnings);
      return handleOf(workspace, options);
    },
  );
};

const handleOf = ({ dir, clusterFile }: Workspace, { trustClusterFile }: Api.CreateOptions) => ({
  dir,
  file: clusterFile,
  trustClusterFile,
});

/** A copy: a small Buffer shares its memory with other Buffers, which can contain keys. */
const bytesOf = (content: Buffer): Uint8Array => new Uint8Array(content);

export const renderNodeFiles: typeof Api.renderNodeFiles = async (cluster) =>
  call(locationOf(cluster), async (caller, workspace) => {
    const access = directoryAccess(caller, workspace, 'bootstrap render', {});
    const result = await renderDirectory(workspace, { dryRun: false, returnsFiles: true }, access);
    // The cluster file has errors, so only the certificates that were due have been renewed.
    if (result.kind === 'only renewed') throw result.rejection;
    caller.report([...result.warnings, ...result.needsApply]);

    const nodes = completeFileSets(result).map(({ node, directories, files }) => ({
      node,
      directories: directories.map(({ path, mode, owner }) => ({ path, mode, owner })),
      files: files.map(({ path, content, mode, owner, sensitive }) => ({
        path,
        content: bytesOf(content),
        mode,
        owner,
        sensitive,
      })),
    }));
    return { nodes };
  });

export const generateUserData: typeof Api.generateUserData = async (cluster, given = {}) => {
  const options = { ...checkOptions(given, USER_DATA), out: TO_STDOUT, isData: true };
  if (options.workers !== undefined && options.node)
    throw new BootstrapError('usage', 'workers cannot be used with node');

  return call(locationOf(cluster), async (caller, workspace) => {
    const { request, result } = await makeUserData(caller, workspace, options, {
      onKey: () => {},
      onNotCompared: () => {},
      onRendered: ({ saved, needsApply }) => caller.report([...(saved?.newKeys ?? []), ...needsApply]),
      onNewToken: (token, group) => caller.report([warning(newTokenText(token, group))]),
    });
    caller.report(result.warnings);

    const isUploaded = bucketOf(request.settings) !== undefined;
    const nodes = result.made.map(({ node, document, upload }) => ({
      node,
      content: bytesOf(document.content),
      form: document.form,
      upload: upload && !isUploaded ? { url: upload.url, content: bytesOf(upload.sealed.content) } : undefined,
    }));
    const { token } = result.contents;
    return {
      nodes,
      token: token && { id: token.id, expires: token.expires, isNew: token.isNew },
      urlsExpire: result.uploaded?.expires.toISOString(),
      needsRun: result.review?.needsRun ?? false,
    };
  });
};

export const renewCertificates: typeof Api.renewCertificates = async (cluster, given = {}) => {
  const { names = [], dryRun = false, ...options } = checkOptions(given, RENEW);

  return call(locationOf(cluster), async (caller, workspace) => {
    const config = await loadForRenewal(caller, workspace, {});
    const selection = selectRenewal({ workspace, config }, names, options);
    const { result, needsApply, served } = await renewInDirectory(caller, selection, { dryRun });
    const { rendered } = result;
    caller.report([...config.warnings, ...rendered.warnings, ...needsApply, ...(served?.warnings ?? [])]);

    return {
      renewed: listRenewed(result),
      elsewhere: rendered.elsewhere,
      restarts: Object.fromEntries(restartsOf(rendered)),
    };
  });
};
