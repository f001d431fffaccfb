import { X509Certificate } from "node:crypto";

const PEM = /-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g;

/** Parses PEM certificates. Returns an empty list if any is malformed. */
export function certificatesIn(text: string): readonly X509Certificate[] {
  try {
    return (text.match(PEM) ?? []).map((pem) => new X509Certificate(pem));
  } catch {
    return [];
  }
}

/** Returns the period in which all certificates of a chain are valid, or null if it has none. */
export function validityOfChain(
  text: string,
): { readonly notBefore: number; readonly notAfter: number } | null {
  const chain = certificatesIn(text);
  if (chain.length === 0) return null;
  return {
    notBefore: Math.max(...chain.map((one) => one.validFromDate.getTime())),
    notAfter: Math.min(...chain.map((one) => one.validToDate.getTime())),
  };
}
