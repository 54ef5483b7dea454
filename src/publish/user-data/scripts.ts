import { join } from 'node:path';
import { onlyFunctions, readScript } from '../../machines/node-script.ts';
import { getOrCreate } from '../../util/cache.ts';

/** `readable`: files as text, and scripts with their lines and comments. `packed`: one compressed payload, and minified scripts. */
export type Layout = 'readable' | 'packed';

/** A line that ends with `# if FEATURE…` is removed if one of its features is false. */
type Features = Readonly<Record<string, boolean>>;

/** The scripts of the first boot. */
export interface InstallScripts {
  readonly install: string;
  /** Defines `prepare_machine`; part of `install`. */
  readonly machine: string;
  /** An additional part of `install` that downloads the payload. */
  readonly fetch: string;
  /** An additional part of `install` that installs an offline bundle. */
  readonly bundle: string;
  /** An additional part of `install` that installs packages from repositories. */
  readonly packages: string;
  /** The script with which `apply` installs packages. */
  readonly installer: string;
  /** node.sh with only the verbs for scheduled snapshots, in all layouts. The first change by `apply` replaces it. */
  readonly backup: string;
  /** Checks for missing etcd data at boot. It is installed, so it is the same in all layouts. */
  readonly etcdData: string;
  /** The same scripts with only the code for these features. */
  only(features: Features, layout: Layout): InstallScripts;
}

/** Files that install.sh sources, if it has the feature of the same name. */
const PARTS = ['fetch', 'bundle', 'packages'] as const;

/**
 * @param packageDir the root directory of the package, with `templates/`
 * @returns the packed scripts with all features of a new cluster
 */
export function readInstallScripts(packageDir: string): InstallScripts {
  const texts = new Map<string, string>();
  const read = (name: string) =>
    getOrCreate(texts, name, () => readScript(join(packageDir, 'templates', `${name}.sh`)));
  // these have multi-line strings, so they cannot be minified
  const stripped = (name: string) => withoutComments(select(read(name), {})).replace(/^#!.*\n/, '');
  const backup = onlyFunctions(stripped('node/node'), ['do_backup', 'do_try_snapshot']);
  const etcdData = stripped('user-data/etcd-data');

  const reduce = (wanted: Features, layout: Layout): InstallScripts => {
    const isReadable = layout === 'readable';
    // a downloaded payload is always packed
    const hasFiles = isReadable && !wanted['fetch'];
    const features: Features = { learner: false, ...wanted, files: hasFiles, payload: !hasFiles };
    const code = (name: string, entries: readonly string[] = []) =>
      onlyFunctions(select(read(name), features), entries);
    // the parts call functions of install.sh
    const parts = PARTS.filter((part) => features[part] !== false).map((part) => code(`user-data/${part}`));
    const install = code('user-data/install', withoutComments(parts.join('')).match(/[\w-]+/g) ?? []);
    const format = isReadable ? tidy : minifier([install, ...parts].join(''));
    return {
      install: format(install),
      machine: (isReadable ? tidy : joinLines)(code('node/machine', ['prepare_machine'])),
      fetch: format(code('user-data/fetch')),
      bundle: format(code('user-data/bundle')),
      packages: format(code('user-data/packages')),
      installer: isReadable ? tidy(select(read('node/packages'), {})) : stripped('node/packages'),
      backup,
      etcdData,
      only,
    };
  };
  const reduced = new Map<string, InstallScripts>();
  const only = (features: Features, layout: Layout) =>
    getOrCreate(reduced, JSON.stringify([features, layout]), () => reduce(features, layout));
  return only({}, 'packed');
}

/** Removes the lines of unused features, with the comments above them. */
function select(script: string, features: Features): string {
  return script.replace(/^((?: *#.*\n)* *[^ #\n].*) # if ([\w -]+)\n/gm, (_, lines: string, names: string) =>
    names.split(' ').some((name) => features[name] === false) ? '' : `${lines}\n`,
  );
}

const withoutComments = (script: string): string => script.replace(/^ *(?:#(?!!).*)?\n/gm, '');

/** Removes what only ShellCheck reads. The result is ASCII, which needs no escapes in a cloud-config. */
const tidy = (script: string): string =>
  script
    .replace(/^ *# shellcheck .*\n/gm, '')
    .replaceAll('…', '...')
    .replace(/\n{3,}/g, '\n\n');

/** Generated code calls it (additions.ts). */
const KEEPS_NAME = 'find_program';

/**
 * Also shortens the names of functions and their variables, but only those with an underscore, which cannot be words of a message or names of programs.
 * @param all scripts that run in the same shell
 */
function minifier(all: string): (script: string) => string {
  const names = [...new Set(all.match(/\b[a-z]+_\w+(?=\(\) )|(?<=^ +)[a-z]+_\w+(?==)/gm))].filter(
    (name) => name !== KEEPS_NAME,
  );
  const short = new Map(names.map((name, i) => [name, `_${i.toString(36)}`]));
  return (script) => joinLines(script).replace(/\w+/g, (word) => short.get(word) ?? word);
}

/**
 * Removes comments, indentation and line breaks, except before functions. This is safe: the scripts have no here-documents, and only awk
 * has a multi-line string, in which `;` also separates rules. No message contains an operator, or a keyword after `;`.
 */
const joinLines = (script: string): string =>
  withoutComments(script)
    .replace(/^ +/gm, '')
    .replace(/ \\\n/g, ' ')
    // the pattern of a `case`
    .replace(/^([^(\n]*\))\n/gm, '$1 ')
    .replace(/(; then|; do|^else| in| \{| \|\|| &&| ;;)\n/gm, '$1 ')
    .replace(/\n(fi|done|\}|else)(?=\s)/g, '; $1')
    .replace(/(?<!^#!.*|awk .*)\n(?!\w+\(\) |' |$)/g, ';')
    .replace(/ (\|\||&&|\||;;) /g, '$1')
    .replace(/; (?=(?:then|do|done|else|fi|esac)\b|\})/g, ';');
