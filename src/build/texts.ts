import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';

/** For a release: generates the manual pages and the bill of materials. */

/** A manual page for each command, from its help text: `bootstrap-certs-renew.1`. */
export async function manualPages(version: string, date: string): Promise<Readonly<Record<string, string>>> {
  // imported here, because the build generates this file
  const { HELP } = await import('../generated/help.ts');
  return Object.fromEntries(
    Object.entries(HELP).map(([command, help]) => {
      const name = ['bootstrap', ...command.split(' ').filter(Boolean)].join('-');
      const [usage = '', description = '', ...sections] = help.trimEnd().split('\n\n');

      const escapeRoff = (lines: string) =>
        lines
          .replaceAll('\\', '\\e')
          .replaceAll('-', '\\-')
          .replace(/^(?=[.'])/gm, '\\&');
      const section = (title: string, lines: string) => `.SH ${title.toUpperCase()}\n.nf\n${escapeRoff(lines)}\n.fi\n`;

      const page = [
        `.TH ${name.toUpperCase()} 1 "${date}" "bootstrap ${version}"\n`,
        `.SH NAME\n${escapeRoff(name)} \\- ${escapeRoff(description.replaceAll(/\s+/g, ' '))}\n`,
        section('Synopsis', usage.replace('Usage: ', '')),
        ...sections.map((each) => section(each.replace(/:?\n.*/s, ''), each.replace(/^.*\n/, ''))),
      ];
      return [`${name}.1`, page.join('')];
    }),
  );
}

interface Sbom {
  readonly name: string;
  readonly creationInfo: object;
  readonly packages: readonly { readonly SPDXID: string; readonly packageFileName: string }[];
  readonly relationships: readonly { readonly spdxElementId: string; readonly relatedSpdxElement: string }[];
}

/** The versions of the programs that are not in the lock file. */
interface Included {
  readonly nodes: readonly string[];
  readonly debian: readonly (readonly [name: string, version: string])[];
  readonly helm: string | undefined;
}

/**
 * An SPDX document that lists the bundled npm packages, the packages that those bundle, Node.js, Helm, and the image's Debian packages.
 */
export function billOfMaterials(root: string, included: Included, created: string): string {
  const type = ['--sbom-format=spdx', '--sbom-type=application'];
  const all = execFileSync('npm', ['sbom', '--package-lock-only', ...type], { cwd: root, encoding: 'utf8' });
  const sbom = JSON.parse(all) as Sbom;

  const licences = readFileSync(join(root, 'dist/LICENCES.txt'), 'utf8');
  const bundled = licences.matchAll(/^(\S+) \S+ \(.+\)$/gm);
  const bundledNames = new Set([...bundled].map(([, name]) => name));
  const [rootPackage, ...others] = sbom.packages;
  // `node_modules/a/node_modules/b` is only bundled if a is
  const isBundled = ({ packageFileName }: Sbom['packages'][number]) =>
    packageFileName.split(/\/?node_modules\//).every((name) => name === '' || bundledNames.has(name));

  const packages = [
    ...(rootPackage ? [rootPackage] : []),
    ...others.filter(isBundled),
    ...packagesOutsideLockFile(licences, included),
  ];

  const relationships = packages.slice(1).map(({ SPDXID }) => ({
    spdxElementId: rootPackage?.SPDXID,
    relatedSpdxElement: SPDXID,
    relationshipType: 'CONTAINS',
  }));
  const described = sbom.relationships.filter(({ spdxElementId }) => spdxElementId === 'SPDXRef-DOCUMENT');

  const document = {
    ...sbom,
    documentNamespace: `https://www.npmjs.com/package/${sbom.name.replace('@', '/v/')}`,
    creationInfo: { ...sbom.creationInfo, created },
    packages,
    relationships: [...described, ...relationships],
  };
  return `${JSON.stringify(document, null, 2)}\n`;
}

function packagesOutsideLockFile(licences: string, { nodes, debian, helm }: Included) {
  // zx lists the packages that it bundles with their author, repository and license
  const bundledByZx = [...licences.matchAll(/^(\S+)@(\d\S*)\n {2}.*\n {2}.*\n {2}(\S+)$/gm)];
  const entries = bundledByZx.map(([, name = '', version = '', license]) =>
    entry(name, version, `pkg:npm/${name.replace('@', '%40')}@${version}`, license),
  );

  for (const version of nodes) {
    const cpe = `cpe:2.3:a:nodejs:node.js:${version}:*:*:*:*:*:*:*`;
    entries.push(entry('node', version, `pkg:generic/node@${version}`, 'MIT', cpe));
  }
  if (helm) {
    const cpe = `cpe:2.3:a:helm:helm:${helm}:*:*:*:*:*:*:*`;
    entries.push(entry('helm', helm, `pkg:golang/helm.sh/helm/v4@v${helm}`, 'Apache-2.0', cpe));
  }
  for (const [name, version] of debian)
    entries.push(entry(name, version, `pkg:deb/debian/${name}@${encodeURIComponent(version)}?distro=debian-13`));
  return entries;
}

const entry = (name: string, version: string, purl: string, license = 'NOASSERTION', cpe?: string) => ({
  name,
  SPDXID: `SPDXRef-Package-${purl.replace(/[^A-Za-z0-9.]+/g, '-')}`,
  versionInfo: version,
  downloadLocation: 'NOASSERTION',
  filesAnalyzed: false,
  licenseDeclared: license,
  externalRefs: [
    { referenceCategory: 'PACKAGE-MANAGER', referenceType: 'purl', referenceLocator: purl },
    ...(cpe ? [{ referenceCategory: 'SECURITY', referenceType: 'cpe23Type', referenceLocator: cpe }] : []),
  ],
});
