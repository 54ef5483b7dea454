import { Argument } from 'commander';
import { COMPRESS, USER_DATA_FORMATS } from '../publish/user-data/encode.ts';
import { PROVIDERS } from '../publish/user-data/providers.ts';
import { type CliCommand, collect } from './command-parts.ts';

/** `certs`: existing certificates and keys. */
export function certsCommand(root: CliCommand): void {
  const certs = root.group('certs', 'list, check and renew certificates; rotate CAs and the service-account key');
  certs
    .forClusters('list', 'list all certificates with their expiry dates and the effect of renewing them')
    .alias('check-expiration')
    .forNodes()
    .option('--live', 'also check the files on the nodes and the certificates that running processes use')
    .throughApi()
    .option('--prometheus <file>', "write metrics for node_exporter's textfile collector; - for stdout")
    .runs(async () => (await import('./commands/certs/list.ts')).certsList)
    .examples('bootstrap certs list --live', 'bootstrap certs list --prometheus /var/lib/node_exporter/bootstrap.prom');
  certs
    .forCluster('check', 'check for expiring certificates; exits with 2 if one expires soon')
    .forNodes()
    .option('--expires-within <time>', 'what counts as soon (default: 30d, or a third of the lifetime if shorter)')
    .option('--live', 'also check the certificates on the nodes')
    .runs(async () => (await import('./commands/certs/check.ts')).certsCheck)
    .examples('bootstrap certs check', 'bootstrap certs check --expires-within 90d --live');
  certs
    .forCluster('schedule', 'print a systemd timer or a cron line that renews certificates')
    .exclusive('--systemd', 'print a service and a timer (default)', 'cron')
    .exclusive('--cron', 'print a crontab line', 'onCalendar')
    .option('--on-calendar <when>', 'when to run, in the format of systemd.time (default: daily)')
    .option('--expires-within <time>', 'renew certificates that expire sooner than this (default: 30d)')
    .option('--prometheus <file>', "also write metrics to this file, for node_exporter's textfile collector")
    .runs(async () => (await import('./commands/certs/schedule.ts')).certsSchedule)
    .examples('bootstrap certs schedule', 'bootstrap certs schedule --cron');
  certs
    .forCluster('renew', 'renew certificates; restarts nothing with Kubernetes 1.36 or later')
    .argument('[name...]', 'names from `certs list` (default: all)')
    .forNodes()
    .option('--expires-within <time>', 'only certificates that expire sooner than this')
    .option('--keep-keys', 'keep the current private keys')
    .option('--apply', 'then install them on the nodes, like `bootstrap apply`')
    .option('--dry-run', 'show what would be renewed, write nothing')
    .rollsOutToAll()
    .runs(async () => (await import('./commands/certs/renew.ts')).certsRenew)
    .examples('bootstrap certs renew --apply', 'bootstrap certs renew apiserver etcd/server --node cp1');
  certs
    .forCluster('rotate-ca', 'replace a CA of a running cluster in phases; run the same command again to resume')
    .argument('[ca]', 'kubernetes, etcd, front-proxy, several such as etcd,front-proxy, or all')
    .rotates(
      '90s; 5s for etcd; 5m if API servers verify kubelet certificates (spec.kubelet.serverCertificates, Kubernetes 1.36 or later)',
    )
    .option('--from-nodes', 'restore a rotation in an older copy of the cluster directory, if the newest one is lost')
    .option('--new-ca <name=file>', 'new certificate of an external CA (repeatable)', collect)
    .option('--lost-key', 'create the new CA although the key of the old one is not in the cluster directory')
    .runs(async () => (await import('./commands/certs/rotate.ts')).rotateCa)
    .examples('bootstrap certs rotate-ca all --apply', 'bootstrap certs rotate-ca all --rollback --apply');
  certs
    .forCluster(
      'rotate-sa-key',
      'replace the key that signs service-account tokens, in phases; run the same command again to resume',
    )
    .rotates('0s')
    .option('--tokens-last <time>', 'how long tokens of the old key must remain valid', '24h')
    .runs(async () => (await import('./commands/certs/rotate.ts')).rotateServiceAccountKey)
    .examples('bootstrap certs rotate-sa-key --apply', 'bootstrap certs rotate-sa-key --status');
  certs
    .forCluster('csr', 'write certificate signing requests for external CAs')
    .argument('[name...]', 'names from `certs list` (default: missing and soon expiring certificates)')
    .forNodes()
    .option('--out <dir>', 'directory for the requests (default: csr/ in the cluster directory)')
    .option('--expires-within <time>', 'also for certificates that expire sooner than this')
    .option('--new-keys', 'create new keys, even if there are open requests')
    .runs(async () => (await import('./commands/certs/csr.ts')).certsCsr)
    .examples('bootstrap certs csr', 'bootstrap certs csr apiserver --node cp1 --out requests');
  certs
    .forCluster('import', 'import certificates that an external CA has signed, or the key of a CA')
    .argument('<file...>', 'PEM files, or directories with PEM files')
    .option('--dry-run', 'check the files, write nothing')
    .runs(async () => (await import('./commands/certs/import.ts')).certsImport)
    .examples('bootstrap certs import csr/', 'bootstrap certs import signed.pem');
  certs
    .forCluster('export', 'copy a CA and its key, to store them elsewhere')
    .argument('<ca...>', 'kubernetes, etcd, front-proxy')
    .requiredOption('--out <dir>', 'directory for the copy; created with mode 0700')
    .option('--remove-key', 'then delete the key from the cluster directory')
    .confirmed()
    .runs(async () => (await import('./commands/certs/export.ts')).certsExport)
    .examples('bootstrap certs export etcd front-proxy --out /media/safe --remove-key');
}

/** `etcd`: the members on the control-plane nodes, and their data. */
export function etcdCommand(root: CliCommand): void {
  const etcd = root.group('etcd', 'manage etcd: members, alarms, free space, snapshots');
  etcd
    .forCluster('members', 'list the members with leader, lag, database size and alarms')
    .runs(async () => (await import('./commands/etcd/members.ts')).etcdMembers)
    .examples('bootstrap etcd members', 'bootstrap etcd members -o json');
  etcd
    .forCluster('alarms', 'list the alarms and their causes')
    .option('--disarm', 'clear alarms whose cause is fixed')
    .runs(async () => (await import('./commands/etcd/alarms.ts')).etcdAlarms)
    .examples('bootstrap etcd alarms', 'bootstrap etcd alarms --disarm');
  etcd
    .forCluster('defrag', 'release free space in the database, one member at a time, the leader last')
    .forNodes()
    .runs(async () => (await import('./commands/etcd/defrag.ts')).etcdDefrag)
    .examples('bootstrap etcd defrag', 'bootstrap etcd defrag --node cp2');
  etcd
    .forCluster('snapshot', 'save an etcd snapshot to this machine, and verify that it can be restored')
    .option('--out <file>', 'file to write; - for stdout (default: snapshots/NAME-TIME.db in the cluster directory)')
    .runs(async () => (await import('./commands/etcd/snapshot.ts')).etcdSnapshot)
    .examples('bootstrap etcd snapshot', 'bootstrap etcd snapshot --out - | restic backup --stdin');
  etcd
    .forCluster('snapshots', 'list the snapshots in the cluster directory, on the nodes and in the bucket')
    .runs(async () => (await import('./commands/etcd/backups.ts')).etcdSnapshots)
    .examples('bootstrap etcd snapshots');
  etcd
    .forCluster('open', 'serve a snapshot as a read-only API on one node, to copy objects back; runs until Ctrl-C')
    .argument('<snapshot>', 'a file, NODE:PATH or s3://…, as in `etcd snapshots`')
    .forNodes('the control-plane node to use (default: one that does not lead etcd)')
    .runs(async () => (await import('./commands/etcd/open.ts')).etcdOpen)
    .examples('bootstrap etcd open snapshots/prod-2026-12-21T145618Z.db', 'bootstrap etcd open s3://backups/prod');
  etcd
    .forCluster('login', 'store the key for spec.etcd.backup.s3; prompts for the secret, or reads it from stdin')
    .requiredOption('--access-key-id <id>', 'a key that can write to the bucket')
    .runs(async () => (await import('./commands/etcd/backups.ts')).etcdLogin)
    .examples('bootstrap etcd login --access-key-id prod-backups');
  etcd
    .forCluster('prune', "delete this cluster's old backups from the bucket; always keeps the newest")
    .requiredOption('--older-than <time>', 'such as 30d')
    .option('--dry-run', 'list them, delete nothing')
    .confirmed()
    .runs(async () => (await import('./commands/etcd/backups.ts')).etcdPrune)
    .examples('bootstrap etcd prune --older-than 30d');
  etcd
    .forCluster('restore', 'restore a snapshot on all control-plane nodes; it is verified before etcd stops')
    .argument('<file>', 'the snapshot: a file, NODE:PATH or s3://…')
    .option('--accept-unknown', 'restore the snapshot even if its cluster is unknown')
    .confirmed()
    .runs(async () => (await import('./commands/etcd/restore.ts')).etcdRestore)
    .examples('bootstrap etcd restore snapshots/prod-2026-12-21T145618Z.db');
}

/** `encryption`: how the API server stores Secrets and the other resources in spec.encryption. */
export function encryptionCommand(root: CliCommand): void {
  const encryption = root.group('encryption', 'encrypt Secrets in etcd, replace the key, or decrypt them');
  encryption
    .forCluster('status', 'count stored objects by key; exits with 2 if some do not match the cluster file')
    .runs(async () => (await import('./commands/encryption/status.ts')).encryptionStatus)
    .examples('bootstrap encryption status', 'bootstrap encryption status -o json');
  encryption
    .forCluster('rotate', 'apply spec.encryption with a new key and rewrite all stored objects; run it again to resume')
    .option('--apply', 'carry out the rotation; without it, only creates the new key and shows the steps')
    .option('--pause-before <phase>', 'stop before this phase: trust, encrypt or distrust')
    .option('--rollback', 'return to the previous encryption; possible until the old key is removed from the nodes')
    .usesNewKeys()
    .rollsOut()
    .runs(async () => (await import('./commands/certs/rotate.ts')).rotateEncryption)
    .examples('bootstrap encryption rotate --apply', 'bootstrap encryption rotate --rollback --apply');
}

const RECIPIENT = [
  '--recipient <age1…>',
  'another age recipient that can decrypt the keys (repeatable)',
  collect,
] as const;

/** `pki`: the keys in the cluster directory, encrypted or not. */
export function pkiCommand(root: CliCommand): void {
  const pki = root.group('pki', 'encrypt the keys in the cluster directory, so that you can store it in git');
  pki
    .forCluster('encrypt', 'encrypt all current and future keys; run it again to resume')
    .argument('[file...]', 'instead, encrypt these manifests in addons/ or values files in charts/')
    .option(...RECIPIENT)
    .runs(async () => (await import('./commands/pki/encryption.ts')).encrypt)
    .examples('bootstrap pki encrypt', 'BOOTSTRAP_AGE_IDENTITY=~/age.txt bootstrap pki encrypt --recipient age1…');
  pki
    .forCluster('rekey', 'encrypt the keys again, for the recipients in pki/recipients.txt or with a new passphrase')
    .option(...RECIPIENT)
    .runs(async () => (await import('./commands/pki/encryption.ts')).rekey)
    .examples('bootstrap pki rekey', 'bootstrap pki rekey --recipient age1…');
  pki
    .forCluster('decrypt', 'decrypt all keys and store them unencrypted')
    .argument('[file...]', 'instead, write decrypted copies of these files, for editing')
    .runs(async () => (await import('./commands/pki/encryption.ts')).decrypt)
    .examples('bootstrap pki decrypt');
  pki
    .command('credential')
    .description('print credentials for kubectl; admin.conf runs this command')
    .addArgument(new Argument('<identity>', 'whose credentials').choices(['admin', 'super-admin']))
    .inDirectory()
    .runs(async () => (await import('./commands/pki/credential.ts')).credential)
    .examples('kubectl --kubeconfig admin.conf get nodes');
}

export function nodesCommand(root: CliCommand): void {
  const nodes = root.group('nodes', 'list, add, remove, replace, drain and reboot control-plane nodes and workers');
  nodes
    .forCluster('list', 'compare the nodes in the cluster file, the API and etcd')
    .runs(async () => (await import('./commands/nodes/list.ts')).list)
    .examples('bootstrap nodes list', 'bootstrap nodes list -o json');
  nodes
    .forCluster('add', 'add nodes to the cluster file and to the cluster')
    .argument('<name=address...>', 'cp4=10.0.0.14, cp4=ubuntu@10.0.0.14, for dual stack cp4=10.0.0.14,fd00::14')
    .changesFile()
    .choice('--role <role>', 'role of the new nodes', ['control-plane', 'worker'], 'control-plane')
    .runs(async () => (await import('./commands/nodes/change.ts')).add)
    .examples('bootstrap nodes add cp4=10.0.0.14 cp5=10.0.0.15', 'bootstrap nodes add w1=10.0.0.21 --role worker');
  nodes
    .forCluster('remove', 'drain nodes, and remove them from the cluster file and the cluster')
    .argument('<name...>', 'their names in the cluster file')
    .changesFile()
    .option('--reset', 'also remove everything that bootstrap installed on the machines')
    .drains()
    .option('--address <address>', 'address of the machine, to resume after the cluster file was changed')
    .runs(async () => (await import('./commands/nodes/change.ts')).remove)
    .examples('bootstrap nodes remove w1 w2', 'bootstrap nodes remove cp4 cp5 --reset');
  nodes
    .forCluster('replace', 'set up a node again on a new machine or an empty disk, or rebuild its damaged etcd member')
    .argument('<name>', 'its name in the cluster file')
    .changesFile()
    .option('--address <address>', 'address of the new machine, if it has changed')
    .option('--provider-id <id>', 'ID of the new machine in the cloud; required if the node has a providerID')
    .runs(async () => (await import('./commands/nodes/change.ts')).replace)
    .examples('bootstrap nodes replace cp2', 'bootstrap nodes replace cp2 --address 10.0.0.22');
  nodes
    .forCluster('drain', 'evict the pods of nodes, so that you can shut down their machines')
    .argument('<name...>', 'their names')
    .drains()
    .option('--timeout <time>', 'how long each node may take (default: 5m)')
    .runs(async () => (await import('./commands/nodes/maintain.ts')).drain)
    .examples('bootstrap nodes drain w1 w2', 'bootstrap nodes drain cp1 --timeout 30m');
  nodes
    .forCluster('uncordon', 'let new pods run on nodes again')
    .argument('<name...>', 'their names')
    .runs(async () => (await import('./commands/nodes/maintain.ts')).uncordon)
    .examples('bootstrap nodes uncordon w1 w2');
  nodes
    .forCluster('reboot', 'restart machines one at a time: drain, reboot, wait until the node is healthy, uncordon')
    .maintainsNodes()
    .option('--if-needed', 'only machines whose updates need a reboot')
    .runs(async () => (await import('./commands/nodes/maintain.ts')).reboot)
    .examples('bootstrap nodes reboot w1', 'bootstrap nodes reboot --all --if-needed --yes');
  nodes
    .forCluster('update', "install the distribution's updates: drain, update, reboot if needed, check, uncordon")
    .maintainsNodes()
    .option(
      '--max-unavailable <number>',
      'how many workers to update at the same time, such as 5 or 20% (default: 10%)',
    )
    .option('--dry-run', 'list the updates, install nothing; exits with 2 if there are any')
    .runs(async () => (await import('./commands/nodes/maintain.ts')).update)
    .examples('bootstrap nodes update --all --dry-run', 'bootstrap nodes update --all --yes');
}

const NODE = 'only on this node (repeatable)';
const NAME = 'pod name, as in `pods list`';
const NAME_OR_SOURCE = `${NAME}, or the source of an entry in spec.staticPods`;

export function podsCommand(root: CliCommand): void {
  const pods = root.group('pods', 'manage your own static pods, which kubelets run with or without an API server');
  pods
    .forCluster('list', 'list the static pods on each node, and differences from the cluster file')
    .forNodes(NODE)
    .runs(async () => (await import('./commands/pods/list.ts')).list)
    .examples('bootstrap pods list', 'bootstrap pods list --node cp1 -o json');
  pods
    .forCluster('show', 'show the manifest, containers and mirror pod of a pod')
    .argument('<name>', NAME)
    .forNodes(NODE)
    .runs(async () => (await import('./commands/pods/list.ts')).showPod)
    .examples('bootstrap pods show static-web', 'bootstrap pods show default/static-web --node cp1');
  pods
    .forCluster('logs', 'print the logs of its containers, read from the nodes')
    .argument('<name>', NAME)
    .forNodes(NODE)
    .option('-c, --container <name>', 'only this container')
    .option('--tail <lines>', 'number of lines for each container')
    .option('--previous', 'logs of the previous run, before the last restart')
    .option('--follow', 'keep printing new lines')
    .runs(async () => (await import('./commands/pods/logs.ts')).logs)
    .examples('bootstrap pods logs static-web', 'bootstrap pods logs static-web --node cp1 --previous --tail 50');
  pods
    .forCluster('add', 'add a pod to the cluster file and run it on the nodes')
    .argument('<file>', 'YAML or JSON with Pods, a List, or objects with a pod template; - for stdin')
    .forNodes('only for this node (repeatable)')
    .changesFile()
    .option('--name <name>', 'different name for the pod')
    .choice('--via <how>', 'install a file, or let kubelets load it from `bootstrap serve`', ['file', 'http'], 'file')
    .runs(async () => (await import('./commands/pods/change.ts')).add)
    .examples('bootstrap pods add static-web.yaml --node cp2', 'kustomize build proxy | bootstrap pods add -');
  pods
    .forCluster('remove', 'remove a pod from the cluster file and the nodes')
    .argument('<name>', NAME_OR_SOURCE)
    .forNodes('only from this node (repeatable)')
    .changesFile()
    .runs(async () => (await import('./commands/pods/change.ts')).remove)
    .examples('bootstrap pods remove static-web', 'bootstrap pods remove static-web --node cp2');
  pods
    .forCluster('stop', 'stop a pod, but keep it in the cluster file')
    .argument('<name>', NAME_OR_SOURCE)
    .forNodes(NODE)
    .changesFile()
    .runs(async () => (await import('./commands/pods/change.ts')).stop)
    .examples('bootstrap pods stop static-web', 'bootstrap pods stop static-web --node cp2 --yes');
  pods
    .forCluster('start', 'start a stopped pod')
    .argument('<name>', NAME_OR_SOURCE)
    .forNodes(NODE)
    .changesFile()
    .runs(async () => (await import('./commands/pods/change.ts')).start)
    .examples('bootstrap pods start static-web', 'bootstrap pods start static-web --node cp2');
}

export function userDataCommand(root: CliCommand): void {
  root
    .forCluster('user-data', 'generate user-data that turns cloud machines into nodes at first boot')
    .alias('cloud-init')
    .forNodes()
    .exclusive(
      '--workers <group>',
      'one file for any number of workers, for example of an autoscaler; run it again to extend their bootstrap token',
      'node',
      'iso',
    )
    .option('--ttl <time>', 'with --workers: lifetime of the bootstrap token; 0 = never expires (default: 7d)')
    .choice('--format <format>', 'format of the user-data', USER_DATA_FORMATS, 'cloud-config')
    .choice('--provider <name>', 'cloud provider; sets size limits and file formats', Object.keys(PROVIDERS), 'none')
    .choice('--compress <how>', 'compression; auto: if the provider supports it', COMPRESS, 'auto')
    .choice(
      '--secrets <how>',
      'inline: in the user-data; none: installed later by `apply`; fetch: downloaded by the machine, encrypted',
      ['inline', 'none', 'fetch'],
      'inline',
    )
    .option('--url <address>', 'URL for --secrets fetch; a final / gets the file name; {node} and {file} are replaced')
    .option('--merge <file>', 'your own cloud-config or script, added for every machine')
    .option(
      '--allow-metadata',
      'let pods on control-plane nodes connect to the metadata service, which returns the keys',
    )
    .option('--iso', 'with --provider nocloud: also create an ISO image with the label cidata')
    .option('--out <dir>', 'directory for the files; - for stdout (default: user-data in the cluster directory)')
    .runs(async () => (await import('./commands/user-data.ts')).userData)
    .examples(
      'bootstrap user-data --provider aws',
      'bootstrap user-data --format ignition --node cp1 --out - > cp1.ign',
      'bootstrap user-data --workers pool1',
    );
}
