import { groupByKey } from '../../util/text.ts';
import { askApiServer } from './api-server.ts';
import { flagsOf } from './flags.ts';
import { featureGates, gateNeeds, gatesInHelp } from './gates.ts';
import { expectAll, type Programs } from './programs.ts';
import { type MinorData, PROGRAMS, type ProgramName, type Table, tableOf } from './tables.ts';

/** Since this minor version, the programs check dependencies between gates. */
const FIRST_WITH_NEEDS = 35;

/**
 * Makes the tables of a minor version from its programs.
 * @param other the data of the nearest other minor version. It provides names to try, and values that the programs do not reveal.
 * Values that are copied from it are reported in `toCheck`.
 * @param existing the data of this minor version, only for dependencies between gates that cannot be tried
 */
export async function measure(programs: Programs, version: string, other: MinorData, existing: MinorData | undefined) {
  const toCheck: string[] = [];
  const helps = new Map(PROGRAMS.map((program) => [program, programs.run(program, '--help')]));
  const help = (program: ProgramName) => helps.get(program) ?? '';

  function flags(program: ProgramName): Table {
    const widened: string[] = [];
    const rows = Object.entries(flagsOf(programs, program, help(program))).map(([name, text]) => {
      // the programs print and parse int64 like int, and `config validate` treats both the same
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

  const { apiVersions, metrics } = await askApiServer(programs, Object.keys(other.apiVersions));
  const gates = featureGates(programs, help('kube-apiserver'), metrics);
  for (const program of PROGRAMS) {
    const ofProgram = gatesInHelp(help(program));
    const ofApiServer = gatesInHelp(help('kube-apiserver'));
    for (const gate of Object.keys({ ...ofProgram, ...ofApiServer }).filter(
      (name) => !ofProgram[name] || !ofApiServer[name],
    ))
      toCheck.push(
        `featureGates ${gate}: only one of ${program} and kube-apiserver has it; see NOT_EVERYWHERE in gates.ts`,
      );
  }

  const hasNeeds = Number(version.split('.')[1]) >= FIRST_WITH_NEEDS;
  const source = existing ?? other;
  const { needs, copied } = hasNeeds ? gateNeeds(programs, gates, source.gateNeeds) : { needs: {}, copied: [] };
  for (const [need, dependents] of groupByKey(copied.map(([gate, need]) => [need, gate] as const)))
    toCheck.push(
      `gateNeeds: ${need} is copied from ${source.version} for ${dependents.join(', ')}; locked gates cannot be tried`,
    );

  const [fields] = programs.structs('kubelet', 'v1beta1.KubeletConfiguration');
  if (!fields) throw new Error('the kubelet has no type v1beta1.KubeletConfiguration: update measure.ts');

  const { apiVersion = '', kind = '', ...rest } = fields;
  const data: MinorData = {
    version,
    'kube-apiserver': flags('kube-apiserver'),
    'kube-controller-manager': flags('kube-controller-manager'),
    'kube-scheduler': flags('kube-scheduler'),
    kubelet: flags('kubelet'),
    featureGates: gates,
    gateNeeds: needs,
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

function listIn(help: string, title: string) {
  const [list = ''] = expectAll(help, new RegExp(`${title}: ([\\w/, .-]+?)(?:\\. |$)`, 'gm'), `"${title}"`).flat();
  return list.split(', ');
}

/** The help omits the short names, which only older controllers have. */
function acceptedControllers(programs: Programs, candidates: readonly string[]) {
  // `none` is not a controller, so there is always at least one error to match
  const errors = programs.validate('kube-controller-manager', `--controllers=${[...candidates, 'none'].join()}`);
  const unknown = expectAll(errors, /"([^"\\]+)\\?" is not in the list of known/g, 'unknown controllers').flat();
  return candidates.filter((name) => !unknown.includes(name));
}
