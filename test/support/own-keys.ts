export const KEY_FILE = '/etc/kubernetes/pki/own-keys.yaml';

/** A provider with one key, whose secret is derived from `seed`. */
export const aescbc = (name: string, seed = name) => ({
  aescbc: { keys: [{ name, secret: Buffer.alloc(32, seed).toString('base64') }] },
});

/** The fields of `spec` for the user's own EncryptionConfiguration. */
export function ownEncryptionSpec(
  providers: readonly object[],
  { flags = {}, resources = ['secrets'], last = [{ identity: {} }] } = {},
) {
  const config = {
    apiVersion: 'apiserver.config.k8s.io/v1',
    kind: 'EncryptionConfiguration',
    resources: [{ resources, providers: [...providers, ...last] }],
  };
  return {
    apiServer: { extraArgs: { 'encryption-provider-config': KEY_FILE, ...flags } },
    files: [{ path: KEY_FILE, sensitive: true, content: JSON.stringify(config) }],
  };
}
