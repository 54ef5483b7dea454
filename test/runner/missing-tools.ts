import { isHere, type Need, TOOLS, type Tool } from '../support/tools.ts';

/** `missing-tools.ts [conda-forge]`: prints the packages of Debian or conda-forge that this machine lacks for `npm run test:all`. */
const missing = (Object.keys(TOOLS) as Tool[]).filter((name) => !isHere(name)).map((name): Need => TOOLS[name]);
const packages = missing.filter(({ from }) => from === process.argv[2]).flatMap(({ install }) => install.split(' '));
for (const name of new Set(packages)) console.log(name);
