import { COMPRESS, USER_DATA_FORMATS } from '../../output/user-data/formats/encode.ts';
import { type Distribution, PACKAGE_MANAGERS, PROVIDERS, type ProviderName } from '../../output/user-data/providers.ts';
import type { CliCommand } from '../command-parts.ts';
import { collect, collectList, inGroup, type OptionTable } from '../option-table.ts';
import { APPLYING, BUNDLE, NEW_MACHINES, NODES, nodeOption, RENEW, YES } from '../shared-options.ts';

/**
 * The options and help texts of `init`, `preflight`, `user-data`, `images` and `bundle`. Their code is in `../commands`, and is loaded
 * only when a command runs.
 */

/** Options of `init` that take the nodes from an existing cluster. */
const CONVERTING = ['fromKubeadm', 'config', 'fromCluster'];

export const INIT_OPTIONS = {
  '-p, --profile <name>': {
    text: 'single: one control-plane node; ha: 3, 5 or 7; ha-external-etcd: 2 or more, with your own etcd. Add hardened, small or rhel, as in ha,small, or use your own, by name or path (repeatable; default: single or ha, by the number of nodes)',
    list: collectList,
    group: 'Options:',
  },
  '--name <name>': 'name of the cluster',
  '--kubernetes-version <version>': 'such as v1.34.3',
  '--image-repository <registry>': 'registry of the control-plane images',
  ...RENEW,
  '--dry-run': { text: 'show what would be created, write nothing', conflicts: ['apply'] },
  '--apply': 'then run `bootstrap apply`; with --from-cluster, also replace CAs whose keys are lost',
  ...inGroup('Machines:', {
    '-n, --node <name=[user@]address>': {
      text: 'control-plane node, such as cp1=ubuntu@10.0.0.11 or cp1=10.0.0.11,fd00::11 (repeatable)',
      list: collect,
    },
    '--worker <name=[user@]address>': { text: 'worker node (repeatable)', list: collect, conflicts: CONVERTING },
    '--host <name=[user@]address>': { text: 'same as --worker', list: collect, conflicts: CONVERTING },
    '--nodes <file>': {
      text: 'read the machines from `terraform output -json`, `ansible-inventory --list`, CSV or a list of NAME=ADDRESS; - for stdin',
      conflicts: ['node', 'worker', 'host', ...CONVERTING],
    },
    '--ssh-user <user>': 'root, or a user who can run sudo without a password',
    '--ssh-key <file>': 'private key for ssh',
    '--ssh-jump <[user@]host[:port]>': 'connect to the machines through this host',
    '--install-packages':
      'let `apply` install containerd and the kubelet, open firewalld and make SELinux permissive (writes spec.packages)',
    '--schedulable': { text: 'run ordinary pods on the control-plane nodes too', conflicts: [...CONVERTING] },
  }),
  ...inGroup('Network:', {
    '--endpoint <host[:port]>': 'address of the API: your load balancer, or an unused virtual IP',
    '--control-plane-endpoint <address>': { text: 'same as --endpoint', conflicts: ['endpoint'] },
    '--load-balancer <type>': {
      text: 'external: your own; kube-vip, haproxy-keepalived: on the control-plane nodes, which hold the endpoint address; local: a proxy on each node',
      choices: ['external', 'kube-vip', 'haproxy-keepalived', 'local'],
    },
    '--apiserver-cert-extra-sans <names>': {
      text: "other names in the API server's certificate (a,b)",
      list: collectList,
    },
    '--pod-network-cidr <cidr>': 'address range of pods',
    '--service-cidr <cidr>': 'address range of Services',
    '--service-dns-domain <domain>': 'DNS domain of the cluster',
  }),
  ...inGroup('Existing cluster or CAs:', {
    '--from-kubeadm <file>': { text: 'read a kubeadm configuration (v1beta2 to v1beta4)', conflicts: ['loadBalancer'] },
    '--config <file>': { text: 'same as --from-kubeadm', conflicts: ['fromKubeadm', 'fromCluster', 'loadBalancer'] },
    '--from-cluster [kubeconfig]': {
      text: 'take over a kubeadm cluster, or restore a lost cluster directory, through the API and SSH; changes no node',
      conflicts: ['fromKubeadm', 'pki', 'loadBalancer'],
    },
    '--pki <dir>': 'use the CAs and the service-account key in this directory',
  }),
  ...APPLYING,
} as const satisfies OptionTable;

export function initCommand(root: CliCommand): void {
  root
    .forCluster(
      'init',
      'create a cluster directory: cluster.yaml if missing, CAs, keys, and the files of all nodes',
      INIT_OPTIONS,
    )
    .runs(async () => (await import('../commands/init/init.ts')).init)
    .examples(
      'bootstrap init --profile ha --endpoint api.example.com --install-packages \\\n      --node cp1=10.0.0.11 --node cp2=10.0.0.12 --node cp3=10.0.0.13 \\\n      --worker w1=10.0.0.21 --ssh-user ubuntu',
      'bootstrap init --profile single --apply',
      'terraform output -json | bootstrap init --nodes - --endpoint api.example.com',
      'bootstrap init --from-kubeadm kubeadm.yaml --pki /etc/kubernetes/pki',
      'bootstrap init --from-cluster admin.conf --ssh-user ubuntu',
    );
}

export const PREFLIGHT_OPTIONS = {
  ...nodeOption('only this machine (repeatable)'),
  ...BUNDLE,
  ...NEW_MACHINES,
  '--fix': 'fix what is safe to fix, such as swap, IP forwarding, kernel modules or a missing containerd',
  ...YES,
} as const satisfies OptionTable;

export function preflightCommand(root: CliCommand): void {
  root
    .forCluster(
      'preflight',
      'check whether machines are ready to become nodes; exits with 2 if a check fails',
      PREFLIGHT_OPTIONS,
    )
    .runs(async () => (await import('../commands/preflight.ts')).preflight)
    .examples('bootstrap preflight', 'bootstrap preflight --fix');
}

export const USER_DATA_OPTIONS = {
  ...NODES,
  '--workers <group>': {
    text: 'one file for any number of workers, for example of an autoscaler; run it again to extend their bootstrap token',
    conflicts: ['node', 'iso'],
  },
  '--ttl <time>': 'with --workers: lifetime of the bootstrap token; 0 = never expires (default: at least 7d)',
  '--merge <file>': {
    text: 'your own cloud-config or script, added for every machine, instead of spec.userData.merge (repeatable)',
    list: collect,
  },
  '--drop-merged <file>': {
    text: 'accept that this file of earlier user-data is no longer merged (repeatable)',
    list: collect,
  },
  '--out <dir>':
    'directory for the files; - for stdout, in base64 with -o json (default: user-data in the cluster directory)',
  '--dry-run': 'write no file, and neither create nor extend a token',
  '--compare <file>': {
    text: 'with --dry-run: reject changes that would split or skew the running cluster; without its API, compare with this JSON of an earlier dry run (- for stdin)',
    conflicts: ['workers'],
  },
  ...inGroup('Format and size:', {
    '--format <format>': {
      text: 'format of the user-data; default: spec.userData.format, or cloud-config',
      choices: USER_DATA_FORMATS,
    },
    '--provider <name>': {
      text: 'cloud provider; sets size limits and file formats; default: spec.userData.provider, or none',
      choices: Object.keys(PROVIDERS) as readonly ProviderName[],
    },
    '--readable': {
      text: 'the same files and scripts as text that you can review; needs --out if that is too large for the provider',
      conflicts: ['packed'],
    },
    '--packed': 'compressed files and minified scripts, even if the readable form fits',
    '--distribution <name>': {
      text: 'of the machines, or the one it derives from; saves the space of the other package manager',
      choices: Object.keys(PACKAGE_MANAGERS) as readonly Distribution[],
    },
    '--compress <how>': { text: 'compression; auto: if the provider supports it', choices: COMPRESS, default: 'auto' },
    '--iso': 'with --provider nocloud: also create an ISO image with the label cidata',
  }),
  ...inGroup('Secrets:', {
    '--secrets <how>': {
      text: 'inline: in the user-data; none: installed later by `apply`; fetch: downloaded by the machine, encrypted; default: as in spec.userData, or inline',
      choices: ['inline', 'none', 'fetch'],
    },
    '--url <address>': 'URL for --secrets fetch; a final / gets the file name; {node} and {file} are replaced',
    '--allow-metadata': 'let pods connect to the metadata service, which returns the keys or the token of their node',
  }),
} as const satisfies OptionTable;

export function userDataCommand(root: CliCommand): void {
  root
    .forCluster('user-data', 'generate user-data that turns cloud machines into nodes at first boot', USER_DATA_OPTIONS)
    .alias('cloud-init')
    .runs(async () => (await import('../commands/user-data.ts')).userData)
    .examples(
      'bootstrap user-data --readable --out review',
      'bootstrap user-data --provider aws',
      'bootstrap user-data --format ignition --node cp1 --out - > cp1.ign',
      'bootstrap user-data --workers pool1',
    );
}

export const IMAGES_COLLECT_OPTIONS = {
  '--dry-run': 'show the images, change nothing',
} as const satisfies OptionTable;

export const IMAGES_MIRROR_OPTIONS = {
  '--dry-run': 'list the copies, change nothing',
} as const satisfies OptionTable;

export const IMAGES_PIN_OPTIONS = {
  '--to <version>': 'also pin the images for all steps of `bootstrap upgrade --to`',
  '--update': 'replace the digests of tags that have moved',
  '--dry-run': 'show the pins, change nothing',
} as const satisfies OptionTable;

export const IMAGES_LOGIN_OPTIONS = {
  '--username <user>': { text: 'the user at the registry', required: true },
} as const satisfies OptionTable;

export function imagesCommand(root: CliCommand): void {
  const images = root.group(
    'images',
    'list the container images of the cluster, pin them, and copy them to a registry',
  );

  images
    .forCluster('list', 'list all images that the nodes pull, also those of static pods and addons')
    .runs(async () => (await import('../commands/images.ts')).listImages)
    .examples('bootstrap images list', 'bootstrap images list -o json');

  images
    .forCluster(
      'collect',
      'add the images of running pods that `images list` lacks to spec.extraImages',
      IMAGES_COLLECT_OPTIONS,
    )
    .runs(async () => (await import('../commands/images.ts')).collectImages)
    .examples('bootstrap images collect --dry-run');

  images
    .forCluster(
      'mirror',
      'copy the images to a registry with skopeo, and select it in the cluster file',
      IMAGES_MIRROR_OPTIONS,
    )
    .argument('<registry>', 'such as registry.example.com/kubernetes')
    .runs(async () => (await import('../commands/images.ts')).mirrorImages)
    .examples('bootstrap images mirror registry.example.com/kubernetes');

  images
    .forCluster(
      'pin',
      'look up the digests of the images with skopeo, and write them to spec.images',
      IMAGES_PIN_OPTIONS,
    )
    .runs(async () => (await import('../commands/images.ts')).pin)
    .examples('bootstrap images pin', 'bootstrap images pin --to 1.37');

  images
    .forCluster(
      'login',
      'store a login for spec.registries; prompts for the password, or reads it from stdin',
      IMAGES_LOGIN_OPTIONS,
    )
    .argument('<name>', 'the name that `credentials` refers to')
    .runs(async () => (await import('../commands/images.ts')).login)
    .examples('bootstrap images login harbor --username pull');
}

export const BUNDLE_CREATE_OPTIONS = {
  '--distribution <image>': {
    text: 'also packages for machines like this container image (repeatable)',
    list: collectList,
  },
  '--arch <name>': {
    text: 'architecture of the machines: amd64, arm64 (repeatable; default: amd64)',
    list: collectList,
  },
} as const satisfies OptionTable;

export function bundleCommand(root: CliCommand): void {
  root
    .group('bundle', 'install clusters without internet access')
    .forCluster(
      'create',
      'download all images and packages that the cluster needs, and this program, to one file',
      BUNDLE_CREATE_OPTIONS,
    )
    .argument('<file>', 'the new file, for `bootstrap apply --bundle`')
    .runs(async () => (await import('../commands/bundle.ts')).create)
    .examples('bootstrap bundle create offline.tar --distribution debian:13');
}
