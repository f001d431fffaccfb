import { certificatesIn } from "#agent/lib/pem-certificates.ts";

// Scripts copy api-certificate.pem before the cluster exists, and use it as their CA file. The file therefore also holds a host CA, which is
// constrained to the names of this host. Once the cluster's CA issues the API's certificate, the host CA cross-signs the cluster's CA, and
// the API sends that cross-certificate along. Clients that trust the cluster's CA ignore it.

export const HOST_CA_UNIT = "muster host CA";
/** The cross-certificate is not in api-certificate.pem: in a CA file it would shadow the same-named cluster CA. */
export const CROSS_FILE = "api-cross-certificate.pem";

/** The chain that a TLS listener sends, from the texts of api-certificate.pem and of the cross-certificate. */
export function servedChain(file: string, crossFile: string): string {
  const [leaf, ca] = certificatesIn(file);
  if (leaf === undefined || ca === undefined) return file;
  if (ca.subject.split("\n").includes(`OU=${HOST_CA_UNIT}`)) return leaf.toString();
  const [cross] = certificatesIn(crossFile);
  const isCurrent =
    cross !== undefined && cross.publicKey.equals(ca.publicKey) && cross.verify(leaf.publicKey);
  // With an intermediate CA, OpenSSL would follow the cross-certificate and never try the path to the operator's root.
  return isCurrent && ca.verify(ca.publicKey) ? [leaf, cross, ca].join("") : file;
}
