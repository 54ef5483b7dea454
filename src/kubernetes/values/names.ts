/** Name formats of Kubernetes (apimachinery, pkg/util/validation/validation.go), and of host names in DNS. */

const LABEL = /^[a-z0-9]([-a-z0-9]*[a-z0-9])?$/;
const SUBDOMAIN = /^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$/;
const QUALIFIED = /^[A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?$/;

/** An RFC 1123 label, as for namespaces, containers and volumes: lowercase letters, digits and "-", at most 63. */
export function isDnsLabel(text: string): boolean {
  return text.length <= 63 && LABEL.test(text);
}

/** An RFC 1123 subdomain, as for most objects: only the total length is limited, not the length of its labels. */
export function isObjectName(text: string): boolean {
  return text.length <= 253 && SUBDOMAIN.test(text);
}

/** The key of a label or an annotation: `name` or `prefix/name`. */
export function isQualifiedName(text: string): boolean {
  const slash = text.indexOf('/');
  return (slash < 0 || isObjectName(text.slice(0, slash))) && QUALIFIED.test(text.slice(slash + 1));
}

/** A resource of a device or a driver, such as `example.com/gpu` (pkg/apis/core/helper, IsExtendedResourceName). */
export function isExtendedResource(name: string): boolean {
  return isQualifiedName(name) && /^[^/]+\//.test(name) && !/^requests\.|kubernetes\.io\//.test(name);
}

export function isLabelValue(text: string): boolean {
  return text === '' || QUALIFIED.test(text);
}

/** A machine name: an object name with labels that are also valid in DNS, because certificates contain it (RFC 1035, 2.3.4). */
export function isHostname(text: string): boolean {
  return text.length <= 253 && text.split('.').every(isDnsLabel);
}

/** A host name that is not a mistyped IP address (`10.0.0.999`). */
export function isDnsName(text: string): boolean {
  return isHostname(text) && !/^[0-9.]+$/.test(text);
}
