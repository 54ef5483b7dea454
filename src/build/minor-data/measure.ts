import { readFileSync } from 'node:fs';
import { askApiServer } from './api-server.ts';
import { flagsOf } from './flags.ts';
import { featureGates, gateNeeds, gatesOfSomePrograms } from './gates.ts';
import { expectAll, type Programs } from './programs.ts';
import { type MinorData, PROGRAMS, type ProgramName, type Table, tableOf } from './tables.ts';

/** For `npm run minor-data`: runs all measurements on the programs of one Kubernetes version. */

/** Since this minor version, the programs check dependencies between gates. */
const FIRST_WITH_NEEDS = 35;

/**
 * Makes the tables of a minor version from its programs.
 * @param other the data of the nearest other minor version. It provides names to try, and values that the programs do not reveal.
 * Values that are copied from it are reported in `toCheck`.
 */
export async function measure(programs: Programs, version: string, other: MinorData) {
  const toCheck: string[] = [];
  const helps = new Map(PROGRAMS.map((program) => [program, programs.run(program, '--help')]));
  const help = (program: ProgramName) => helps.get(program) ?? '';

  function flags(program: ProgramName): Table {
    const widened: string[] = [];
    const rows = Object.entries(flagsOf(programs, program, help(program))).map(([name, text]) => {
      // A program prints and parses int64 like int, so the two cannot be told apart here. Keep int64 if the other minor version
      // has it. `config validate` treats both the same.
      const wide = text.replace(/^u?int\b/, '$&64');
      const isWideInOther = other[program][name]?.split(' ')[0] === wide.split(' ')[0];
      if (wide === text || !isWideInOther) return [name, text];

      widened.push(name);
      return [name, wide];
    });

    if (widened.length)
      toCheck.push(`${program}: int64 instead of int is copied from ${other.version} for ${widened.join(', ')}`);
    return Object.fromEntries(rows);
  }

  const { apiVersions, metrics } = await askApiServer(programs, candidateVersions(programs, other));
  const gates = featureGates(programs, help('kube-apiserver'), metrics);
  const partial = gatesOfSomePrograms(helps);

  const minor = Number(version.split('.')[1]);
  const [fields] = programs.structs('kubelet', 'v1beta1.KubeletConfiguration');
  if (!fields) throw new Error('the kubelet has no type v1beta1.KubeletConfiguration: update measure.ts');

  const { apiVersion = '', kind = '', ...rest } = fields;
  const data: MinorData = {
    version,
    'kube-apiserver': flags('kube-apiserver'),
    'kube-controller-manager': flags('kube-controller-manager'),
    'kube-scheduler': flags('kube-scheduler'),
    kubelet: flags('kubelet'),
    featureGates: { ...partial.states, ...gates },
    gatesMissingIn: partial.missingIn,
    gateNeeds: minor >= FIRST_WITH_NEEDS ? gateNeeds(programs, gates, minor) : {},
    admissionPlugins: tableOf(listIn(help('kube-apiserver'), 'Comma-delimited list of admission plugins')),
    controllers: tableOf([
      ...listIn(help('kube-controller-manager'), 'All controllers'),
      ...acceptedControllers(programs, Object.keys(other.controllers)),
    ]),
    apiVersions,
    kubeletConfiguration: { apiVersion, kind, ...rest },
  };
  return { data, toCheck };
}

/**
 * API versions that kube-apiserver may decode without serving them: those of the other minor version, and one for each Go package that
 * converts a version. The first word of a group is the name of its package.
 */
function candidateVersions(programs: Programs, other: MinorData) {
  const known = Object.keys(other.apiVersions);
  const program = readFileSync(programs.path('kube-apiserver'), 'latin1');
  const packages = expectAll(program, /k8s\.io\/kubernetes\/pkg\/apis\/(\w+)\/(v\w+)\.RegisterConversions/g, 'APIs');
  const ofPackages = packages.map(([name = '', version]) => {
    const group = known.map((one) => one.split('/')[0]).find((one) => one?.split('.')[0] === name);
    return `${group ?? `${name}.k8s.io`}/${version}`;
  });
  return [...new Set([...known, ...ofPackages])];
}

function listIn(help: string, title: string) {
  const [list = ''] = expectAll(help, new RegExp(`${title}: ([\\w/, .-]+?)(?:\\. |$)`, 'gm'), `"${title}"`).flat();
  return list.split(', ');
}

/** The candidates that kube-controller-manager accepts. This finds the short names of older controllers, which its help omits. */
function acceptedControllers(programs: Programs, candidates: readonly string[]) {
  // `none` is not a controller, so there is always at least one error to match
  const errors = programs.validate('kube-controller-manager', `--controllers=${[...candidates, 'none'].join()}`);
  const unknown = expectAll(errors, /"([^"\\]+)\\?" is not in the list of known/g, 'unknown controllers').flat();
  return candidates.filter((name) => !unknown.includes(name));
}
