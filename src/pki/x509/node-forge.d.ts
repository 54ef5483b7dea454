declare module 'node-forge/lib/asn1.js' {
  const asn1: typeof import('node-forge').asn1;
  export default asn1;
}

/** `@types/node-forge` has types only for the entire package, and not for all functions. */
declare module 'node-forge/lib/x509.js' {
  type Asn1 = import('node-forge').asn1.Asn1;
  interface NameAttribute {
    readonly type: string;
    readonly value: string;
    readonly valueTagClass: import('node-forge').asn1.Type;
  }
  const pki: {
    distinguishedNameToAsn1(name: { readonly attributes: readonly NameAttribute[] }): Asn1;
    certificateExtensionsToAsn1(extensions: readonly object[]): Asn1;
    createCertificate(): { setExtensions(extensions: readonly object[]): void; readonly extensions: readonly object[] };
  };
  export default pki;
}
