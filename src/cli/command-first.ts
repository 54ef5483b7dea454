const OPTION_WITH_VALUE = /^(?:-[dfpo]|--(?:dir|file|profile|set|output|log-level))$/;
const OPTION_IN_ONE_WORD =
  /^(?:-[qv]|--(?:quiet|verbose|no-color|trust-cluster-file|(?:dir|file|profile|set|output)=.*))$/s;

/** Moves leading options behind the command, so that `--dir prod plan` works like `plan --dir prod`, as in kubectl. */
export function commandFirst(argv: readonly string[]): readonly string[] {
  let commandStart = 0;
  for (;;) {
    const word = argv[commandStart] ?? '';
    if (OPTION_WITH_VALUE.test(word)) commandStart += 2;
    else if (OPTION_IN_ONE_WORD.test(word)) commandStart += 1;
    else break;
  }

  const rest = argv.slice(commandStart);
  const hasCommand = /^[a-z]/.test(rest[0] ?? '');
  if (!hasCommand) return argv;

  // Insert them before the command's own options. At the end, they could be taken for a missing value, or for arguments after `--`.
  const firstOption = rest.findIndex((word) => word.startsWith('-'));
  const commandWords = firstOption < 0 ? rest : rest.slice(0, firstOption);
  return [...commandWords, ...argv.slice(0, commandStart), ...rest.slice(commandWords.length)];
}
