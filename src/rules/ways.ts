/** How a change reaches the machines. `copy` stands for the delivery scripts, and for the user's own tool. */
export type Way = 'apply' | 'copy' | 'user-data';

export const ALL: readonly Way[] = ['apply', 'copy', 'user-data'];
