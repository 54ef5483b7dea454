/**
 * Marks the parts of a message that only the printer in `src/cli` can complete:
 * - a command, which gets the name by which the user has started the program, and the options that select the cluster
 * - a page of the manual
 * - the name of a node, which becomes `there` if one hint is shown for several nodes
 *
 * Each part is enclosed in Unicode noncharacters, which are reserved for such internal uses. So a message remains a string that
 * can be joined like any other, and the printer changes nothing else in it, such as a quoted line of the user's file.
 */

/** A part of a message that the printer completes. */
export type Suggestion =
  | { readonly kind: 'command'; readonly line: string; readonly isQuoted: boolean }
  | { readonly kind: 'page'; readonly path: string }
  | { readonly kind: 'node'; readonly name: string };

const COMMAND = '\ufdd0';
const PAGE = '\ufdd1';
const NODE = '\ufdd2';
const END = '\ufdd3';

const SUGGESTION = /([\ufdd0-\ufdd2])([^\ufdd0-\ufdd3]*)\ufdd3/g;
const MARKERS = /[\ufdd0-\ufdd3]/g;

/** A command line inside a sentence: `bootstrap apply` in backticks. */
export const suggest = (line: string): string => suggestLine(`\`${line}\``);

/** A command line without backticks, for a list of next steps. */
export const suggestLine = (line: string): string => `${COMMAND}${plainText(line)}${END}`;

/** @param path such as `docs/guides/certs.md` */
export const manualPage = (path: string): string => `${PAGE}${path}${END}`;

/** `on cp1`, in the hint of a problem of that node. A hint that is shown once for several nodes says `there`. */
export const onNode = (name: string): string => `on ${NODE}${name}${END}`;

/** For advice that is not written in TypeScript, as in `node.sh` or a data file: marks its commands in backticks, and its pages. */
export const readAdvice = (text: string): string =>
  text
    .replaceAll(/`(bootstrap [^`\n]+)`/g, (_, line: string) => suggest(line))
    .replaceAll(/(?<![\w/.-])docs\/(?:guides|reference)\/[\w/-]+\.md/g, manualPage);

/** Replaces each suggestion in a message by what `complete` returns. */
export function completeSuggestions(text: string, complete: (suggestion: Suggestion) => string): string {
  return text.replace(SUGGESTION, (_, marker: string, content: string) => {
    if (marker === PAGE) return complete({ kind: 'page', path: content });
    if (marker === NODE) return complete({ kind: 'node', name: content });

    const isQuoted = content.startsWith('`');
    return complete({ kind: 'command', line: isQuoted ? content.slice(1, -1) : content, isQuoted });
  });
}

/** Changes the command lines in a message. They remain suggestions. */
export const editCommands = (text: string, edit: (line: string) => string): string =>
  completeSuggestions(text, (suggestion) => {
    if (suggestion.kind === 'page') return manualPage(suggestion.path);
    if (suggestion.kind === 'node') return `${NODE}${suggestion.name}${END}`;
    return (suggestion.isQuoted ? suggest : suggestLine)(edit(suggestion.line));
  });

/** Puts `there` in the place of {@link onNode}, for this node. */
export const withThereFor = (name: string, text: string): string => text.replaceAll(onNode(name), 'there');

/** Removes the markers from a message: for JSON, logs and everything that is stored. */
export const plainText = (text: string): string => text.replace(MARKERS, '');
