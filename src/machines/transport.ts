/** The interface through which all other code reaches a node: it runs commands there, and forwards ports. */

export interface CommandResult {
  /** The exit status; 124 if the command timed out. */
  readonly status: number;
  readonly stdout: Buffer;
  /** As text, without a trailing newline; can have several lines. */
  readonly stderr: string;
}

export interface RunOptions {
  /** Standard input of the command. Secrets are only passed this way. */
  readonly input?: Buffer;
  /** The command is terminated on the node after this time. */
  readonly seconds: number;
  readonly signal?: AbortSignal;
  /** The command is terminated if its output is longer. Default: 1 MiB. */
  readonly maxBytes?: number;
}

/** A local address that is forwarded to a port of the node. */
export type Reach = { readonly path: string } | { readonly host: string; readonly port: number };

/** A connection to a node, through OpenSSH or to the local machine. */
export interface Transport {
  readonly node: string;
  /** The target in messages, e.g. `ubuntu@203.0.113.5` or `this machine`. */
  readonly target: string;
  /**
   * Connects and logs in, if this has not been done yet; `run` and `forward` do this too.
   * @throws BootstrapError `unreachable` if the node is unreachable, or commands cannot run as root
   */
  connect(signal: AbortSignal): Promise<void>;
  /**
   * Runs a program as root on the node; arguments are passed unchanged.
   * @throws BootstrapError `unreachable` if the node is unreachable or the connection breaks; `failed` if the output is longer than
   * allowed
   */
  run(argv: readonly string[], options: RunOptions): Promise<CommandResult>;
  /**
   * Forwards a TCP port that the node can connect to. Each port is forwarded only once.
   * @param address as seen from the node, e.g. `127.0.0.1`
   * @throws BootstrapError `unreachable`
   */
  forward(address: string, port: number): Promise<Reach>;
  /**
   * Monitors the connection until the signal is aborted, and reconnects if it breaks.
   * @throws BootstrapError `unreachable` if the node does not respond for this long; all other calls then fail at once, too
   */
  monitor(seconds: number, signal: AbortSignal): Promise<void>;
  /** Closes the connection and all forwarded ports. Never throws. */
  close(): Promise<void>;
}
