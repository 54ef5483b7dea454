/** A case of cases.json. */
export interface Case {
  readonly id: string;
  readonly component: string;
  readonly flags?: object;
  readonly config?: object;
  readonly files?: Readonly<Record<string, unknown>>;
  readonly spec?: object;
  /** The minor versions whose program starts with these settings. */
  readonly starts?: readonly number[];
  /** The minor versions whose program exits. */
  readonly exits?: readonly number[];
  /** The settings may be accepted or rejected, for example because the program starts but cannot work. */
  readonly either?: true;
  /** The message with which the program exits. */
  readonly says?: string;
}

export function clusterFile(test: Partial<Case>, version?: string): string;
