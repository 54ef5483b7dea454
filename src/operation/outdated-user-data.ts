/** The default folder of `bootstrap user-data` in the cluster directory. */
export const USER_DATA = 'user-data';
