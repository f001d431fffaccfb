import type { TLSSocket } from "node:tls";

import { connectToDatabase, type DatabaseEndpoint } from "#agent/lib/database-socket.ts";
import { certificatesIn } from "#agent/lib/pem-certificates.ts";
import { expiryOf } from "#shared/issues/expiry.ts";
import { ENGINE_RESPONSE_MS_MAX } from "#shared/lib/limits.ts";
import { epochMs, isoSeconds } from "#shared/lib/time.ts";

/** Warns if a certificate of the operator's own TLS expires soon: the agent's, the last of the CAs, or Redis's. */
export async function tlsExpiryWarning(redis: DatabaseEndpoint, now: number): Promise<string | null> {
  const { ca, cert = "" } = redis.tls ?? {};
  if (ca === undefined) return null;
  const endsOf = (pem: string) => certificatesIn(pem).map(({ validToDate }) => validToDate.getTime());
  const ends = {
    "the certificate in `tls_cert_file`": endsOf(cert)[0],
    "the certificate in `tls_ca_file`": Math.max(...endsOf(ca)),
    "the certificate that Redis serves": await servedUntil(redis),
  };
  for (const [what, notAfter = Infinity] of Object.entries(ends)) {
    const expiry = expiryOf("certificate", { notAfter }, now);
    if (expiry !== null)
      return `${what} ${expiry === "expired" ? "expired" : "expires"} at ${isoSeconds(epochMs(notAfter))}; replace it`;
  }
  return null;
}

/** Opens a new connection, because Redis can load another certificate while it runs. Undefined if that fails. */
function servedUntil(redis: DatabaseEndpoint): Promise<number | undefined> {
  return new Promise((resolve) => {
    const socket = connectToDatabase(redis, () => {
      resolve(socket.getPeerX509Certificate()?.validToDate.getTime());
      socket.end();
    }) as TLSSocket;
    socket.setTimeout(ENGINE_RESPONSE_MS_MAX / 2, () => socket.destroy());
    socket.on("error", () => {}).on("close", () => resolve(undefined));
    socket.resume();
  });
}
