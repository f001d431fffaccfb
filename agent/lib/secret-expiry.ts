import { X509Certificate } from "node:crypto";

import type { Secrets } from "#agent/ports/database-logins.ts";
import type { SecretExpiry } from "#shared/acme/certificate-status.ts";
import { secretContext, type Secret } from "#shared/registry/records/secret.ts";

const FIRST_CERTIFICATE = /-----BEGIN CERTIFICATE-----[^-]*-----END CERTIFICATE-----/;

/** Records are immutable, so each secret is decrypted once. */
export function secretExpiryReader(secrets: Pick<Secrets, "open">): SecretExpiry {
  const known = new WeakMap<Secret, number | null>();
  return (secret) => {
    if (!known.has(secret)) {
      const value = secrets.open(secret.ciphertext, secretContext(secret.name));
      if (value !== null) known.set(secret, expiryOf(Buffer.from(value, "base64").toString()));
    }
    return known.get(secret) ?? null;
  };
}

function expiryOf(text: string): number | null {
  try {
    return new X509Certificate(FIRST_CERTIFICATE.exec(text)?.[0] ?? "").validToDate.getTime();
  } catch {
    return null;
  }
}
