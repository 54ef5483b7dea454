import type { RotationDiagnostic } from '../findings.ts';
import type { SigningTime } from '../kubelet-issuer.ts';

/** The results of checking, without SSH, whether the user has installed the files of a rotation phase. */
export interface Evidence {
  /** Signs that the control plane does not have the files of the phase. The rotation never continues with any of these. */
  readonly problems: string[];
  /** Workers and other clients that would lose access, which the user may accept. */
  readonly findings: RotationDiagnostic[];
  /** What could not be checked, with the reason. */
  readonly unverified: string[];
  /** Since when the kept CA signs, as the kubelets of the control plane show it. */
  signing?: SigningTime;
}
