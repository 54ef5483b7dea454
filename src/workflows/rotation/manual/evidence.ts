import type { RotationFinding } from '../findings.ts';

/** What can be seen of a delivery without SSH. */
export interface Evidence {
  /** What shows that the control plane lacks the phase. The rotation never continues with any of these. */
  readonly problems: string[];
  /** Workers and other clients that would lose access, which the user may accept. */
  readonly findings: RotationFinding[];
  /** What could not be checked, with the reason. */
  readonly unverified: string[];
}
