// The namespace that the page works in: `?namespace=` of its address, read once. Choosing another loads the page anew, so
// nothing of the one before stays in any store.

export const DEFAULT = "default";
export const NAMESPACE: string = new URLSearchParams(globalThis.location?.search).get("namespace") || DEFAULT;

/** The address of a route or a page in a namespace, unless it names one. Every request and every link goes through here. */
export function inNamespace(address: string, namespace = NAMESPACE): string {
  if (namespace === DEFAULT || /[?&]namespace=/.test(address)) return address;
  return address.replace(/^[^#]*/, (head) => `${head}${head.includes("?") ? "&" : "?"}namespace=${encodeURIComponent(namespace)}`);
}
