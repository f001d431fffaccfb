import { AsnConvert } from "@peculiar/asn1-schema";
import { Certificate, id_ce_nameConstraints, NameConstraints } from "@peculiar/asn1-x509";

/** Parses the name constraints of a DER-encoded certificate. */
export function parseNameConstraints(der: Uint8Array): NameConstraints[] {
  const { extensions = [] } = AsnConvert.parse(der, Certificate).tbsCertificate;
  return [...extensions]
    .filter(({ extnID }) => extnID === id_ce_nameConstraints)
    .map(({ extnValue }) => AsnConvert.parse(extnValue, NameConstraints));
}
