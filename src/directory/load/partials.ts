import type { Cluster } from '../../config/cluster.ts';
import { PARTIALS, type Partials } from '../../render/template/template.ts';
import { BootstrapError } from '../../util/errors.ts';
import type { Workspace } from '../workspace.ts';
import { templateFiles, templateFolders } from './template-files.ts';

/** The partials in the template folders. Like other templates, a later one replaces an earlier one. None is read before it is used. */
export function findPartials(workspace: Workspace, profiles: Cluster['layers']): Partials {
  const files = templateFolders(workspace, profiles).flatMap((folder) => {
    try {
      return templateFiles(workspace, folder).filter(({ name }) => name.startsWith(PARTIALS));
    } catch (error) {
      // loading the templates of this folder reports it
      if (error instanceof BootstrapError) return [];
      throw error;
    }
  });
  return new Map(files.map((file) => [file.name.slice(PARTIALS.length), file]));
}
