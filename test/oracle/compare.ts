/**
 * Compares `config validate` with the results that check.mjs has recorded from the real programs. Needs no binaries.
 *
 *   npm run validation [-- REGEXP]     only the cases whose title matches
 *
 * A case sets flags (as in extraArgs), config (KubeletConfiguration), files (in /etc/kubernetes/oracle) or spec (anything in the cluster file).
 * cluster-file.d.mts describes its results.
 */
import { differences, recordedCases, recordedIn, recordedMinors } from './validate-cases.ts';

const wanted = new RegExp(process.argv[2] ?? '');
const cases = recordedCases().filter(({ id }) => wanted.test(id));
for (const minor of recordedMinors(cases)) {
  const { length } = cases.filter((test) => recordedIn(test, minor));
  const found = await differences(cases, minor);
  for (const difference of found) console.log(difference);
  console.log(`1.${minor}: ${length - found.length} of ${length} agree`);
  if (found.length) process.exitCode = 1;
}
