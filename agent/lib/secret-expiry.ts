import { certificatesIn } from "./pem-certificates.ts";
import type { Secrets } from "#agent/ports/database-logins.ts";
import type { SecretExpiry } from "#shared/acme/certificate-status.ts";
import { secretContext, type Secret } from "#shared/registry/records/secret.ts";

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
  return certificatesIn(text)[0]?.validToDate.getTime() ?? null;
}
