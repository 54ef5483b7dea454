import { FORMATS } from '../schema/formats.ts';

/**
 * Checks an ssh_config that the cluster file names. Some of its options run programs on this machine, which needs
 * `--trust-cluster-file`.
 */

/**
 * Keywords of ssh_config(5) that do not run programs, load libraries, include files, open ports or forward anything of this
 * machine to the remote host.
 */
const HARMLESS: ReadonlySet<string> = new Set(
  `AddressFamily BatchMode BindAddress BindInterface CanonicalDomains CanonicalizeFallbackLocal CanonicalizeHostname
  CanonicalizeMaxDots CanonicalizePermittedCNAMEs CASignatureAlgorithms CertificateFile ChallengeResponseAuthentication
  CheckHostIP Ciphers ClearAllForwardings Compression ConnectionAttempts ConnectTimeout ExitOnForwardFailure FingerprintHash
  GlobalKnownHostsFile GSSAPIAuthentication HashKnownHosts Host HostbasedAcceptedAlgorithms HostKeyAlgorithms HostKeyAlias
  HostName IdentitiesOnly IdentityAgent IdentityFile IgnoreUnknown IPQoS KbdInteractiveAuthentication KexAlgorithms LogLevel
  LogVerbose MACs Match NoHostAuthenticationForLocalhost NumberOfPasswordPrompts ObscureKeystrokeTiming
  PasswordAuthentication Port PreferredAuthentications Protocol ProxyJump PubkeyAcceptedAlgorithms PubkeyAcceptedKeyTypes
  PubkeyAuthentication RekeyLimit RequestTTY RequiredRSASize RevokedHostKeys ServerAliveCountMax ServerAliveInterval
  StrictHostKeyChecking Tag TCPKeepAlive UpdateHostKeys UseKeychain User UserKnownHostsFile VerifyHostKeyDNS VisualHostKey`
    .toLowerCase()
    .split(/\s+/),
);

/** Keywords that are harmless only if they switch something off. */
const HARMLESS_IF_OFF =
  `AddKeysToAgent ControlMaster ControlPath ControlPersist EnableEscapeCommandline EnableSSHKeysign ForwardAgent ForwardX11
  ForwardX11Trusted GatewayPorts GSSAPIDelegateCredentials HostbasedAuthentication KnownHostsCommand PermitLocalCommand ProxyCommand
  ProxyUseFdpass RemoteCommand Tunnel`
    .toLowerCase()
    .split(/\s+/);

/**
 * ssh accepts keywords in any case, after white space, and followed by white space or one `=` (readconf.c). It also accepts quotes
 * within them, which are rejected here. Values must not contain characters that a shell or ssh expands.
 */
const LINE = /^[ \t]*([A-Za-z0-9]+)(?:[ \t]*=[ \t]*|[ \t]+)("?[\p{L}\p{N}_.,:/@%+=~*?!^[\]" \t-]*)$/u;

/** Criteria of `Match` that run no program. */
const MATCH =
  /^(?:(?:all|canonical|final|!?(?:host|originalhost|user|localuser|localnetwork|tagged)[ \t]+[\w.,:/*?!%@-]+)(?:[ \t]+|$))+$/i;

/** The longest line that no version of ssh splits. */
const MAX_LINE = 1000;

/** Why a line of an ssh_config(5) needs the user's trust; undefined if it can only connect to a host. */
export function sshLineProblem(line: string): string | undefined {
  const isBlankOrComment = /^[ \t]*(?:#.*)?$/.test(line);
  if (isBlankOrComment) return undefined;

  // a line that does not match `LINE` gets an empty value, and is rejected below; its first word names it in the message
  const word = /[A-Za-z0-9]+/.exec(line)?.[0] ?? '';
  const [, keyword = word, value = ''] = LINE.exec(line) ?? [];
  const name = keyword.toLowerCase();
  if (!HARMLESS.has(name) && !Object.hasOwn(VALUE_CHECKS, name))
    return `${keyword} can do more on this machine than connect to a host`;

  const isAllowedValue = VALUE_CHECKS[name] ?? (() => true);
  if (value !== '' && line.length <= MAX_LINE && isAllowedValue(value.trim())) return undefined;
  return `${keyword} has a value that can do more on this machine than connect to a host`;
}

const isHost = (text: string) => FORMATS['ssh-host']?.(text) === undefined;
const isUser = (text: string) => FORMATS['ssh-user']?.(text) === undefined;

/** Keywords that are harmless only with certain values. Host and user names are checked because ssh inserts them into command lines. */
const VALUE_CHECKS: Readonly<Record<string, (value: string) => boolean>> = {
  ...Object.fromEntries(
    HARMLESS_IF_OFF.map((keyword) => [keyword, (value: string) => /^"?(?:no|none)"?$/i.test(value)]),
  ),
  sendenv: (value) => /^(?:(?:LANG|LC_[A-Z_*]+)\s*)+$/.test(value),
  match: (value) => MATCH.test(value),
  // `%h` stands for the original host name; any valid name takes its place for the check
  hostname: (value) => isHost(value.replace(/^%h/, 'h')),
  user: isUser,
  proxyjump: (value) =>
    value.split(',').every((hop) => {
      // the user is optional; any valid name takes its place for the check
      const [, user = 'x', host = ''] = /^(?:([^@]*)@)?(.*)$/.exec(hop) ?? [];
      return isUser(user) && isHost(host);
    }),
};
