import { posixQuoted } from '../../util/posix-quote.ts';
import type { Format } from './formats/encode.ts';

/** The table of cloud providers: how much user-data each accepts, in which encodings, and how the user passes it to a machine. */

/** How to pass the user-data to a machine. */
export type HandOver =
  /** The user adds `options` to their own command of the provider's tool. */
  | { readonly kind: 'tool'; readonly command: string; readonly options: string }
  /** No tool of the provider supports it. */
  | { readonly kind: 'description'; readonly text: string };

const withTool = (command: string, options: string): HandOver => ({ kind: 'tool', command, options });

const described = (text: string): HandOver => ({ kind: 'description', text });

export type ProviderName =
  'aws' | 'azure' | 'gcp' | 'openstack' | 'hetzner' | 'digitalocean' | 'vsphere' | 'oracle' | 'nocloud' | 'none';

/** The package manager for each value of `--distribution`. A value also stands for the derivatives of that distribution. */
export const PACKAGE_MANAGERS = { debian: 'apt-get', ubuntu: 'apt-get', rhel: 'dnf', fedora: 'dnf' } as const;
export type Distribution = keyof typeof PACKAGE_MANAGERS;

export type Form = 'plain' | 'gzip' | 'gzip+base64';

/** A file that the user passes to a provider. */
interface Handed {
  readonly file: string;
  readonly form: Form;
  readonly format: Format;
  readonly blocksMetadata?: boolean;
}

export interface CloudProvider {
  readonly title: string;
  /** In bytes; undefined if there is no relevant limit. */
  readonly limit: number | undefined;
  /** Details about a limit that does not apply to the user-data alone. */
  readonly limitNote?: string;
  /**
   * What the limit counts: `raw` = the bytes of the document before the API's base64; `text` = the string as it is passed;
   * `base64` = the base64 text in the API request.
   */
  readonly counts: 'raw' | 'text' | 'base64';
  /**
   * The form of a compressed cloud-config that cloud-init can decompress. Ignition supports compression only in guestinfo
   * (`TryUnzip` of coreos/ignition internal/providers/util has one caller, akamai), so Ignition documents are never compressed.
   */
  readonly gzip: 'binary' | 'base64' | 'no';
  /** Whether `--compress auto` compresses whenever that is smaller, or only if the document is too large otherwise. */
  readonly auto: 'smaller' | 'needed';
  readonly handOver: (handed: Handed) => HandOver;
  /** Who can read the user-data there, in complete sentences. */
  readonly readBy: string;
  /** How to restrict that, in complete sentences. */
  readonly narrow?: string;
  /** The address of the metadata service, in addition to the usual one. */
  readonly metadataIpv6?: string;
  /** The machine does not get its user-data from a metadata service. */
  readonly servesNoUserData?: true;
  /** Set if a virtual IP address does not simply work there. It ends the message "… moves an address between nodes, which PROVIDER". */
  readonly virtualIp?: string;
  /** The provider's images of a distribution that do not work unchanged. */
  readonly unfitImages?: { readonly distribution: Distribution; readonly message: string; readonly hint: string };
}

/** Applies to every machine that cloud-init has set up (cloudinit/helpers.py: user-data.txt; cloudinit/sources: obj.pkl). */
export const KEPT_ON_THE_MACHINE = 'cloud-init keeps a copy on the disk.';

const METADATA_IP = '169.254.169.254';
const READABLE_BY_PROCESSES = `Every process on the machine that can connect to ${METADATA_IP} can read it`;

/** With it, the metadata service of AWS responds to no pod without hostNetwork, also if that bypasses iptables. */
const ONE_HOP = '--metadata-options HttpTokens=required,HttpPutResponseHopLimit=1';

/**
 * The `virtualIp` of providers whose networks deliver packets by their own tables, and ignore ARP announcements. It is both the
 * end of a message, and the value by which additions.ts recognizes these providers.
 */
export const NO_ARP = 'does not support';

/**
 * The limits are the providers' own. cloud-init decompresses gzip from every data source (user_data.py, convert_string), so gzip works
 * wherever the provider accepts binary data.
 */
export const PROVIDERS: Readonly<Record<ProviderName, CloudProvider>> = {
  aws: {
    title: 'AWS EC2',
    // docs.aws.amazon.com/AWSEC2/latest/UserGuide/instancedata-add-user-data.html: 16 KB, before it is base64-encoded
    limit: 16_384,
    counts: 'raw',
    gzip: 'binary',
    auto: 'smaller',
    // with file:// it would be read as text: aws/aws-cli#814, boto/botocore#416
    handOver: ({ file, blocksMetadata }) =>
      withTool(
        'aws ec2 run-instances',
        `--user-data ${posixQuoted(`fileb://${file}`)}${blocksMetadata ? ` \\\n    ${ONE_HOP}` : ''}`,
      ),
    readBy: `Processes on the machine can read it at ${METADATA_IP}, and so can users with ec2:DescribeInstanceAttribute or access to the launch template.`,
    narrow: `Restrict these permissions, and require IMDSv2 with a hop limit of 1 (\`${ONE_HOP}\`).`,
    metadataIpv6: 'fd00:ec2::254',
    virtualIp: NO_ARP,
  },
  azure: {
    title: 'Azure',
    // learn.microsoft.com/azure/virtual-machines/custom-data: 64 KB; its API reference: at most 65535 bytes, decoded
    limit: 65_535,
    counts: 'raw',
    // az reads the file as text in one of five encodings and encodes it as base64 (read_file_content and b64encode of
    // azure/cli/core/util.py). So it cannot pass binary data, and an additional base64 encoding would not be decoded
    gzip: 'binary',
    auto: 'needed',
    handOver: ({ file, form }) =>
      form === 'plain'
        ? withTool('az vm create', `--custom-data ${posixQuoted(file)}`)
        : described(
            `customData: loadFileAsBase64('${file}') in Bicep, custom_data = filebase64("${file}") in Terraform; az only supports text`,
          ),
    readBy:
      'The metadata service does not return customData. Root on the machine can read it (/var/lib/waagent), and so can all users with access to the deployment or the Terraform state.',
    narrow:
      'Never use userData instead, which 169.254.169.254 returns to every process. In a template, use a parameter of type securestring; otherwise the deployment history contains it.',
    servesNoUserData: true,
    virtualIp: NO_ARP,
  },
  gcp: {
    title: 'Google Cloud',
    // cloud.google.com, compute v1, Metadata.items.value: at most 262144 bytes; 512 KB for all metadata
    limit: 262_144,
    counts: 'text',
    // DataSourceGCE.py decodes base64 if user-data-encoding is set; Ignition's gcp.go does not support encodings
    gzip: 'base64',
    auto: 'needed',
    handOver: ({ file, form }) => {
      const encoding = form === 'plain' ? '' : ' --metadata=user-data-encoding=base64';
      return withTool(
        'gcloud compute instances create',
        `--metadata-from-file=user-data=${posixQuoted(file)}${encoding}`,
      );
    },
    readBy: `${READABLE_BY_PROCESSES} if it sends \`Metadata-Flavor: Google\`, and so can all users of the project with the permission compute.instances.get.`,
    narrow: `Remove it when the machine is running: \`gcloud compute instances remove-metadata … --keys=user-data\`.`,
    metadataIpv6: 'fd20:ce::254',
    // kubernetes/kops#17737
    unfitImages: {
      distribution: 'debian',
      message: "Google's Debian images have no cloud-init, and ignore user-data",
      hint: 'use Ubuntu, or your own image with cloud-init',
    },
    virtualIp: NO_ARP,
  },
  openstack: {
    title: 'OpenStack',
    // nova/api/openstack/compute/schemas/servers.py: maxLength 65535, format base64
    limit: 65_535,
    counts: 'base64',
    gzip: 'binary',
    // since 2025.1 Neutron's metadata agent only supports UTF-8: bugs.launchpad.net/neutron/+bug/2120723
    auto: 'needed',
    // read as bytes and encoded: openstackclient/compute/v2/server.py
    handOver: ({ file }) => withTool('openstack server create', `--user-data ${posixQuoted(file)}`),
    readBy: `${READABLE_BY_PROCESSES} (only root if there is only a config drive), and so can the administrators of the cloud.`,
    narrow: 'Use a config drive (`--config-drive true`) in a network without a metadata service.',
    virtualIp: 'only supports if it is in the allowed address pairs of their ports',
  },
  hetzner: {
    title: 'Hetzner Cloud',
    // "Length must be between 0 and 32768": docs.hetzner.cloud, POST /v1/servers, user_data: limited to 32KiB
    limit: 32_768,
    counts: 'text',
    // DataSourceHetzner.py since 20.3: maybe_b64decode, which fails if there is a single line break (validate=True)
    gzip: 'base64',
    auto: 'smaller',
    handOver: ({ file }) => withTool('hcloud server create', `--user-data-from-file ${posixQuoted(file)}`),
    readBy: `${READABLE_BY_PROCESSES}. The API does not return it.`,
    virtualIp: NO_ARP,
  },
  digitalocean: {
    title: 'DigitalOcean',
    // POST /v2/droplets, user_data: "It must be plain text and may not exceed 64 KiB in size"; DataSourceDigitalOcean.py does not
    // decode it, and in digitalocean/api-v2#147 base64 ended up in /var/log/cloud-init.log
    limit: 65_536,
    counts: 'text',
    gzip: 'no',
    auto: 'needed',
    handOver: ({ file }) => withTool('doctl compute droplet create', `--user-data-file ${posixQuoted(file)}`),
    readBy: `${READABLE_BY_PROCESSES}. It cannot be removed or changed.`,
    virtualIp: NO_ARP,
  },
  vsphere: {
    title: 'vSphere',
    // guestinfo values: GUESTMSG_MAX_IN_SIZE of open-vm-tools guest_msg_def.h, vmware-tanzu/vm-operator#148
    limit: 65_536,
    counts: 'text',
    // DataSourceVMware.py, decode
    gzip: 'base64',
    auto: 'smaller',
    handOver: guestinfo,
    readBy:
      'Every process on the machine can read it from the hypervisor (vmware-rpctool), also in containers, and so can all users with access to the configuration of the VM in vCenter.',
    narrow:
      'Delete it when the machine is running: Ignition does this automatically, cloud-init if guestinfo.metadata contains `redact: [userdata]`; otherwise run `govc vm.change -vm … -e guestinfo.userdata=---`.',
    servesNoUserData: true,
  },
  oracle: {
    title: 'Oracle Cloud',
    // docs.oracle.com/iaas, LaunchInstanceDetails: metadata and extendedMetadata together at most 32,000 bytes
    limit: 31_000,
    limitNote: 'of 32000 for all metadata, to leave space for SSH keys',
    counts: 'base64',
    // DataSourceOracle.py decodes it; so does Ignition's oraclecloud.go
    gzip: 'binary',
    auto: 'smaller',
    // read as bytes and encoded: oci_cli_compute/compute_cli_extended.py
    handOver: ({ file }) => withTool('oci compute instance launch', `--user-data-file ${posixQuoted(file)}`),
    readBy: `${READABLE_BY_PROCESSES} if it sends \`Authorization: Bearer Oracle\`, and so can all users with access to the instances of the compartment.`,
    narrow: `Disable version 1 of the service, which requires no header (\`--instance-options '{"areLegacyImdsEndpointsDisabled": true}'\`).`,
    metadataIpv6: 'fd00:c1::a9fe:a9fe',
    // canonical/microk8s#1692
    unfitImages: {
      distribution: 'ubuntu',
      message: "Oracle's Ubuntu images reject the traffic of nodes and pods in iptables",
      hint: 'allow it in /etc/iptables/rules.v4, for example with --merge',
    },
    virtualIp: NO_ARP,
  },
  nocloud: {
    title: 'NoCloud',
    limit: undefined,
    counts: 'raw',
    gzip: 'binary',
    auto: 'needed',
    handOver: ({ file }) =>
      file.endsWith('.iso')
        ? described(`attach ${file} to the machine before its first boot`)
        : described(`copy ${file} and meta-data to a volume with the label cidata`),
    readBy:
      'Root on the machine can read it as long as the volume is attached, and so can anyone who can read the volume or its image.',
    narrow: 'Detach and delete the volume and its image when the machine is running.',
    servesNoUserData: true,
  },
  none: {
    title: 'any provider',
    limit: undefined,
    counts: 'raw',
    gzip: 'binary',
    auto: 'needed',
    handOver: ({ file }) => described(`pass ${file} to the machine as its user-data`),
    readBy: `${READABLE_BY_PROCESSES} in most clouds, and so can all users with access to the machine there.`,
  },
};

/** The usual address applies to all providers, because a NoCloud volume or a vSphere VM can be in a cloud too. */
export function metadataAddresses(provider: ProviderName): readonly string[] {
  const { metadataIpv6 } = PROVIDERS[provider];
  return metadataIpv6 ? [METADATA_IP, metadataIpv6] : [METADATA_IP];
}

/** cloud-init and Ignition use different keys (DataSourceVMware.py; coreos/ignition internal/providers/vmware). */
function guestinfo({ file, form, format }: Handed): HandOver {
  const key = format === 'ignition' ? 'guestinfo.ignition.config.data' : 'guestinfo.userdata';
  const encoding = form === 'gzip+base64' ? ` -e ${key}.encoding=gzip+base64` : '';
  return withTool('govc vm.change -vm', `-f ${posixQuoted(`${key}=${file}`)}${encoding}`);
}
