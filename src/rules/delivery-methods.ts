/** How a change reaches the machines. `copy` stands for the delivery scripts, and for the user's own tool. */
export type DeliveryMethod = 'apply' | 'copy' | 'user-data';

export const ALL: readonly DeliveryMethod[] = ['apply', 'copy', 'user-data'];
