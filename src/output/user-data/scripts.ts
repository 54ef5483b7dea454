import { join } from 'node:path';
import { onlyFunctions, readScript, reducedTo } from '../../util/shell-script.ts';

/**
 * Reads the shell scripts that user-data runs on a machine. To save space, it removes the code for features that the machine does not
 * use, and minifies the rest.
 */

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
  /** node.sh with only the functions for scheduled snapshots; the same in all layouts. The first change by `apply` replaces it. */
  readonly backup: string;
  /** Checks for missing etcd data at boot. */
  readonly etcdData: string;
  /** Waits for the files that `apply --objects` sends. */
  readonly awaitUpkeep: string;
  /** Finds the address of a pool's worker. */
  readonly nodeIp: string;
  /** Checks that no firewall blocks a worker. */
  readonly admission: string;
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
    texts.getOrInsertComputed(name, () => readScript(join(packageDir, 'templates', `${name}.sh`)));
  // node.sh and node/packages.sh have multi-line strings, so they only lose their comments, and are not minified
  const stripped = (name: string, features: Features = {}) =>
    withoutComments(select(read(name), features)).replace(/^#!.*\n/, '');
  const backup = reducedTo(stripped('node/node'), ['do_backup', 'do_try_snapshot']);

  const buildScripts = (wanted: Features, layout: Layout): InstallScripts => {
    const isReadable = layout === 'readable';
    // a downloaded payload is always packed
    const hasFiles = isReadable && !wanted['fetch'];
    // two switches for this function: `smallest` shortens the scripts further, and `tests` keeps the hooks that
    // `withoutTestHooks` removes
    const { smallest = false, tests = layout === 'packed' && !smallest } = wanted;
    // `select` keeps the lines of a feature unless it is false, so features that most machines lack are turned off by default
    const features: Features = {
      learner: false,
      upkeep: false,
      expires: false,
      extension: false,
      ufw: false,
      admission: false,
      only: false,
      'old-runtime': false,
      'provider-id': false,
      'late-network': false,
      'plain-text': false,
      ...wanted,
      files: hasFiles,
      payload: !hasFiles,
      protocol: !smallest || wanted['protocol'] !== false,
      tests,
    };

    const code = (name: string, entryPoints: readonly string[] = []) => {
      const selected = onlyFunctions(select(read(name), features), entryPoints);
      return tests ? selected : withoutTestHooks(selected);
    };

    // install.sh must keep the functions that the parts call
    const parts = PARTS.filter((part) => features[part] !== false).map((part) => code(`user-data/${part}`));
    const wordsOfParts = withoutComments(parts.join('')).match(/[\w-]+/g) ?? [];
    const install = code('user-data/install', wordsOfParts);

    const format = isReadable ? tidy : minifier([install, ...parts].join(''), read('user-data/settings'), smallest);
    const formatKeepingNames = isReadable ? tidy : joinLines;
    const ofInstaller = { only: features['only'] === true };
    return {
      install: format(install),
      machine: formatKeepingNames(code('node/machine', ['prepare_machine'])),
      fetch: format(code('user-data/fetch')),
      bundle: format(code('user-data/bundle')),
      packages: format(code('user-data/packages')),
      installer: isReadable ? tidy(select(read('node/packages'), ofInstaller)) : stripped('node/packages', ofInstaller),
      backup,
      etcdData: formatKeepingNames(code('user-data/etcd-data')),
      awaitUpkeep: formatKeepingNames(code('user-data/await-upkeep')).replace(/^#!.*\n/, ''),
      nodeIp: formatKeepingNames(code('user-data/node-ip')),
      admission: formatKeepingNames(code('user-data/admission')),
      only,
    };
  };

  const builtScripts = new Map<string, InstallScripts>();
  const only = (features: Features, layout: Layout) =>
    builtScripts.getOrInsertComputed(JSON.stringify([features, layout]), () => buildScripts(features, layout));
  return only({}, 'packed');
}

/** Captures a line with the comments above it, and the features after its `# if`. */
const CONDITIONAL_LINE = /^((?: *#.*\n)* *[^ #\n].*) # if ([\w -]+)\n/gm;

/** Removes the lines of unused features, with the comments above them. */
function select(script: string, features: Features): string {
  return script.replace(CONDITIONAL_LINE, (_, lines: string, names: string) => {
    const isUnused = names.split(' ').some((name) => features[name] === false);
    return isUnused ? '' : `${lines}\n`;
  });
}

const withoutComments = (script: string): string => script.replace(/^ *(?:#(?!!).*)?\n/gm, '');

/** Removes the code with which tests run the scripts in a directory `$root`, and with shorter times. */
const withoutTestHooks = (script: string): string =>
  script
    .replace(/\[ (?:-n )?"\$root" \] \|\| | && \[ ! "\$root" \]|"\$root"(?=\/)|\$root\b/g, '')
    .replace(/\$\{BOOTSTRAP_\w+:-(\d+)\}/g, '$1');

/**
 * Removes the comments for ShellCheck, and those about the source files: paragraphs without code, except for the first one. The result
 * is ASCII, which needs no escapes in a cloud-config.
 */
const tidy = (script: string): string =>
  script
    .replace(/^ *# shellcheck .*\n/gm, '')
    .replace(/(?<=\n\n)(?:#.*\n)+\n/g, '')
    .replaceAll('…', '...')
    .replace(/\n{3,}/g, '\n\n');

/** These names are not shortened: generated code uses them (additions.ts), and so does the script for single files. */
const KEPT_NAMES = ['find_program', 'here', 'what', 'root'];

const LETTERS = 'abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ';

/** `a` to `Z`, then `_0`, `_1` and so on. */
const shortName = (index: number): string => LETTERS[index] ?? `_${(index - LETTERS.length).toString(36)}`;

/** A name with an underscore, in the definition of a function or in an indented assignment. */
const NAME_WITH_UNDERSCORE = /\b[a-z]+_\w+(?=\(\) )|(?<=^ +)[a-z]+_\w+(?==)/gm;

/**
 * The places where a word is certainly a variable: an expansion, an assignment that begins a command, or the variable of a loop.
 * `source=*)` is a pattern of `case`.
 */
const VARIABLE =
  /(?<=\$\{?)[a-z]\w+|(?<=^ *|(?:\|\||&&|\)|\bif) )[a-z]\w+(?==(?![^\s(]*\)))|(?<=\bfor )[a-z]\w+(?= in |; do)/gm;

/**
 * Returns a function that joins the lines of a script, and shortens the names that cannot be words of a message or names of programs.
 * @param all scripts that run in the same shell
 * @param settings mentions the variables that are set elsewhere
 * @param isSmallest also gives variables the same letters as functions, and applies {@link tighten}
 */
function minifier(all: string, settings: string, isSmallest: boolean): (script: string) => string {
  const code = withoutComments(all);
  const otherWords = new Set(`${code.replace(VARIABLE, '')} ${settings}`.match(/\w+/g));
  const variables = code.match(VARIABLE)?.filter((name) => !otherWords.has(name)) ?? [];
  const withUnderscore = code.match(NAME_WITH_UNDERSCORE) ?? [];

  const names = [...new Set([...withUnderscore, ...variables])].filter((name) => !KEPT_NAMES.includes(name));
  // functions and variables have separate namespaces in the shell, so each kind can use the same short names. A name that is
  // both (`shared`) comes first in both lists, so that it gets one short name
  const isOnlyVariable = (name: string) => isSmallest && !code.includes(`${name}() `);
  const isOnlyFunction = (name: string) => isSmallest && !new RegExp(`\\$\\{?${name}\\b|\\b${name}=`).test(code);
  const shared = names.filter((name) => !isOnlyVariable(name) && !isOnlyFunction(name));
  const namespaces = [isOnlyFunction, isOnlyVariable].map((isOnly) => [...shared, ...names.filter(isOnly)]);
  const short = new Map(namespaces.flatMap((each) => each.map((name, i) => [name, shortName(i)])));

  return (script) => {
    const shortened = joinLines(script).replace(/\w+/g, (word) => short.get(word) ?? word);
    return isSmallest ? tighten(shortened) : shortened;
  };
}

/**
 * Removes comments, indentation and line breaks, except before functions. This is safe: the scripts have no here-documents, and only awk
 * has a multi-line string, in which `;` also separates rules. No message contains an operator, or a keyword after `;`.
 */
const joinLines = (script: string): string =>
  withoutComments(script)
    // indentation and continued lines
    .replace(/^ +/gm, '')
    .replace(/ \\\n/g, ' ')
    // the pattern of a `case`
    .replace(/^([^(\n]*\))\n/gm, '$1 ')
    // line breaks that need no `;`
    .replace(/(; then|; do|^else| in| \{| \|\|| &&| ;;)\n/gm, '$1 ')
    // the other line breaks
    .replace(/\n(fi|done|\}|else)(?=\s)/g, '; $1')
    .replace(/(?<!^#!.*|awk .*)\n(?!\w+\(\) |' |$)/g, ';')
    // spaces around operators, and before keywords
    .replace(/ (\|\||&&|\||;;) /g, '$1')
    .replace(/; (?=(?:then|do|done|else|fi|esac)\b|\})/g, ';')
    // spaces before redirections, bodies of functions and common commands
    .replace(/(?<=["a-z}]) (?=>>?["a-z$]|<["a-z/])/g, '')
    .replace(/\(\) \{/g, '(){')
    .replace(/; (?=(?:return|exit|base64|rm|cat|sleep|false|update)\b)/g, ';');

/** Joins the functions, and removes the spaces before more redirections. After `||`, `return` fails without its argument too. */
const tighten = (script: string): string =>
  script
    .replace(/(?<=;\})\n(?=\w+\(\))/g, ';')
    .replace(/(?<=["'}]) (?=>&2|>\/dev\/null)/g, '')
    .replace(/\|\|return 1(?=;)/g, '||return');
