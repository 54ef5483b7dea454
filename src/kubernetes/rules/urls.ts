import { quote } from '../../util/text.ts';
import { type Problem, withHint } from '../problem.ts';
import { isGoUrl } from '../values/go-values.ts';
import { type Violation, violation } from './rule.ts';

/**
 * `${NAME}`, `$NAME` or `{{ name }}`. `$(NAME)` is not matched, because the kubelet fills it in flags from the container's environment.
 */
const VARIABLE = /\$\{[^}]*\}|\$[A-Z_]\w*|\{\{[^}]*\}\}/;

/** A warning for a URL that JavaScript accepts, but that cannot work. The URL is not quoted, because it can contain a password. */
export function findUrlMistake(url: unknown): Violation | undefined {
  if (typeof url !== 'string') return undefined;

  const warning = (problem: Problem) => ({ ...violation([], problem), isHarmless: true });
  const withoutLoginAndQuery = url.replace(/\/\/[^/]*@|\?.*/g, '');
  const [variable] = VARIABLE.exec(withoutLoginAndQuery) ?? [];
  const isRejected = URL.canParse(url) && !isGoUrl(url);
  const effect = isRejected ? ', so the component does not start' : '';
  if (variable)
    return warning(
      withHint(`contains the variable ${quote(variable)}, which nothing fills${effect}`, 'write its value'),
    );
  return isRejected
    ? warning(withHint(`is not a valid URL${effect}`, 'check its host name and its % escapes'))
    : undefined;
}
