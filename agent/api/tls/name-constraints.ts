import { isIP } from "node:net";

import type { GeneralName } from "@peculiar/asn1-x509";
import ipaddr from "ipaddr.js";

import { certificatesIn } from "#agent/lib/pem-certificates.ts";

/** The identifier of the X.509 name constraints extension, 2.5.29.30, in DER. */
const EXTENSION_ID = Buffer.from("0603551d1e", "hex");
/** How the subject of every agent's certificate begins. */
const AGENT_SUBJECT = "2.5.4.11=muster agent";

/** Whether an X.509 name constraint subtree contains a name. Null: it constrains another type of name. */
type Contains = (subtree: GeneralName) => boolean | null;

/**
 * Which DNS names and IP addresses the CAs of a chain may sign for an agent (RFC 5280, section 4.2.1.10). Clients reject a whole certificate
 * for a single forbidden name.
 */
export async function permittedBy(chain: string): Promise<(name: string) => boolean> {
  const constrained = certificatesIn(chain).filter(({ raw }) => raw.includes(EXTENSION_ID));
  if (constrained.length === 0) return () => true;
  // Imported lazily: few clusters need the ASN.1 parser, and it stays in memory once loaded.
  const { parseNameConstraints } = await import("./name-constraints-parser.ts");
  const constraints = constrained.flatMap(({ raw }) => parseNameConstraints(raw));
  const permits = (contains: Contains): boolean =>
    constraints.every(({ permittedSubtrees = [], excludedSubtrees = [] }) => {
      const permitted = Array.from(permittedSubtrees, ({ base }) => contains(base));
      const isExcluded = excludedSubtrees.some(({ base }) => contains(base) === true);
      return !isExcluded && (permitted.includes(true) || !permitted.includes(false));
    });
  return (name) =>
    permits(containsSubject) && permits(isIP(name) === 0 ? containsHost(name) : containsAddress(name));
}

const containsSubject: Contains = ({ directoryName }) => {
  if (directoryName === undefined) return null;
  const parts = [...directoryName].flat().map(({ type, value }) => `${type}=${value.toString()}`);
  return parts.length === 0 || parts.join().toLowerCase() === AGENT_SUBJECT;
};

function containsHost(name: string): Contains {
  const host = name.toLowerCase();
  return ({ dNSName }) => {
    if (dNSName === undefined) return null;
    const domain = dNSName.toLowerCase();
    // A leading dot in a DNS name constraint means subdomains only.
    return domain === "" || host === domain || host.endsWith(domain.startsWith(".") ? domain : `.${domain}`);
  };
}

function containsAddress(name: string): Contains {
  const address = ipaddr.parse(name);
  return ({ iPAddress }) => {
    if (iPAddress === undefined) return null;
    const [network, bits] = ipaddr.parseCIDR(iPAddress);
    return network.kind() === address.kind() && address.match(network, bits);
  };
}
