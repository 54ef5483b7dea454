import { spawnSync } from 'node:child_process';
import { mkdirSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { BOOTSTRAP, snapshot } from './cli.ts';
import { ROOT, read } from './manual.ts';
import { offlineCluster } from './offline-cluster.ts';

export const ZX = `${join(ROOT, 'node_modules/.bin/zx')} ${join(ROOT, 'docs/deploy/deliver.mjs')} --via 'ssh root@{}'`;
export const RSYNC = 'sh nodes/.delivery/deliver.sh';

/** A recipe as users of release 0.6.0 have copied it. */
const oldRecipe = (name: string): string => read(`test/compat/recipes-0.6.0/${name}.txt`);

/** Runs scripts and rsync with the paths of a node below `machines/NAME`, and skips other commands. */
const SSH = `[ "$1" != -l ] || shift 2
root=$SITE/machines/\${1#root@}
shift
[ -d "$root" ] || exit 255
case $1 in
rsync) all=$*; exec \${all% /} "$root/" ;;
sh) sed -E "s#([' ])/(etc|var)/#\\\\1$root/\\\\2/#g" | "$@" >"$SITE/out" && sed "s#$root##" "$SITE/out" ;;
esac`;

/** Lists each installed manifest as a ready pod, unless it contains `typo`. The file `api-down` makes it fail. */
const KUBECTL = `[ ! -e "$SITE/api-down" ] || { echo 'connection refused' >&2; exit 1; }
for file in "$SITE"/machines/*/etc/kubernetes/manifests/*.yaml; do
  node=\${file#"$SITE"/machines/}
  name=$(basename "$file" .yaml | tr _ /)-\${node%%/*}
  ready=True; ! grep -q typo "$file" || ready=False
  grep -q unmirrored "$file" || sed -n "s#.*bootstrap.manifest-digest: *\\"*\\([0-9a-f]*\\).*#$name=\\1=$ready=Running #p" "$file"
done`;

/** A cluster directory whose API never responds, with empty machines, and stand-ins for ssh, systemctl and kubectl. */
export async function deliverySite(more: object = {}) {
  const files = [{ path: '/etc/example/run', content: 'true', mode: '0750' }];
  const { dir, run, read: readFile } = await offlineCluster({ files, ...more });
  run(0, 'init');
  const write = (path: string, text: string, mode = 0o600) => {
    mkdirSync(dirname(join(dir, path)), { recursive: true });
    writeFileSync(join(dir, path), text, { mode });
  };

  const record = 'echo "$@" >>"$SITE/calls"';
  const programs = {
    ssh: SSH,
    kubectl: KUBECTL,
    systemctl: record,
    sleep: '',
    sync: '',
    bootstrap: `exec node ${BOOTSTRAP} "$@"`,
    // as on macOS
    rsync: `PATH=\${PATH#*:}; [ "$1" = --server ] || set -- --protocol=29 -e "$SITE/bin/ssh" "$@"; exec rsync "$@"`,
  };
  for (const [name, text] of Object.entries(programs)) write(`bin/${name}`, `#!/bin/sh\n${text}`, 0o755);
  for (const name of ['deliver.sh', 'deliver.mjs']) write(`old/${name}`, oldRecipe(name));

  const env = { ...process.env, SITE: dir, PATH: `${dir}/bin:${process.env['PATH']}` };
  const sh = (command: string) => spawnSync('sh', ['-ec', command], { cwd: dir, env, encoding: 'utf8' });
  sh('for node in cp1 cp2 cp3 w1; do mkdir -p -m 751 machines/$node/etc machines/$node/var; done');

  /** The files of a machine, without the records of the recipes. */
  const installed = (node: string) => {
    const all = Object.entries(snapshot(join(dir, 'machines', node)));
    return Object.fromEntries(all.filter(([path]) => path !== 'var/lib/bootstrap/generations'));
  };
  const deliver = (...args: string[]) => sh(`${ZX} ${args.join(' ')}`);
  return { dir, run, read: readFile, write, sh, installed, deliver };
}
