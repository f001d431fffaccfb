import { X509Certificate } from "node:crypto";
import { isDeepStrictEqual } from "node:util";

import { Type, type Static } from "typebox";

import type { Clock } from "#agent/ports/clock.ts";
import type { ReplicaCertificates } from "#agent/ports/database-engines.ts";
import type { ReplicaTrust } from "#shared/databases/tls.ts";

/** A certificate is renewed once less than this fraction of its validity is left. */
const RENEWAL_FRACTION = 1 / 3;
/** The DER of OpenSSL's trust setting for TLS servers. It makes an intermediate CA a trust anchor. */
const TRUSTED_FOR_SERVERS = Buffer.from("300c300a06082b06010505070301", "hex");

/** A replica's key and certificate from the cluster's CA, in `pem`. */
export const TlsIdentity = Type.Object({
  ca: Type.String(),
  alsoTrusted: Type.Optional(Type.Array(Type.String())),
  commonName: Type.String(),
  pem: Type.String(),
  renewAtMs: Type.Number(),
});
export type TlsIdentity = Static<typeof TlsIdentity>;

export interface IdentityDeps {
  readonly clock: Pick<Clock, "now">;
  readonly certificates: ReplicaCertificates;
}

/** Returns `current` if nothing has changed. The certificate is new if there is none, it is due, or another CA issues. */
export async function renewedIdentity(
  { clock, certificates }: IdentityDeps,
  { ca, alsoTrusted: others = [], commonName }: ReplicaTrust,
  current: TlsIdentity | null,
): Promise<TlsIdentity> {
  const alsoTrusted = [...others];
  if (current?.ca === ca && current.commonName === commonName && clock.now() < current.renewAtMs)
    return isDeepStrictEqual(current.alsoTrusted ?? [], alsoTrusted) ? current : { ...current, alsoTrusted };
  const { certificate, key } = await certificates.issue(commonName);
  const { validFromDate: from, validToDate: to } = new X509Certificate(certificate);
  const renewAtMs = to.getTime() - RENEWAL_FRACTION * (to.getTime() - from.getTime());
  return { ca, ...(others.length > 0 && { alsoTrusted }), commonName, pem: key + certificate, renewAtMs };
}

/** Returns the file with which OpenSSL trusts the cluster's CAs. */
export function trustAnchorOf({ ca, alsoTrusted = [] }: TlsIdentity): string {
  return [ca, ...alsoTrusted].map(anchorOf).join("");
}

function anchorOf(chain: string): string {
  const anchor = Buffer.concat([new X509Certificate(chain).raw, TRUSTED_FOR_SERVERS]);
  const lines = anchor.toString("base64").replaceAll(/.{1,64}/g, "$&\n");
  return `-----BEGIN TRUSTED CERTIFICATE-----\n${lines}-----END TRUSTED CERTIFICATE-----\n`;
}
