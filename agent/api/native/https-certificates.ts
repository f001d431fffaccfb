import { parseServerCertificate } from "#agent/lib/server-certificate.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { DocumentPath } from "#shared/contract/check-document.ts";
import { invalid } from "#shared/manifest/draft.ts";
import type { Https } from "#shared/model/https.ts";
import { secretContext } from "#shared/registry/records/secret.ts";
import type { NativeDeps } from "./native-deps.ts";

type Deps = Pick<NativeDeps, "queries" | "secrets" | "clock">;

/** Throws `bad_request` unless the stored secret of a group's `https` can serve its host. */
export function requireCertificate(deps: Deps, path: DocumentPath, { host, certificate }: Https): void {
  const { secret } = certificate;
  const stored = deps.queries.registry.secrets.get(secret);
  const value = stored && deps.secrets.open(stored.ciphertext, secretContext(secret));
  const why =
    typeof value === "string"
      ? whyUnusable(deps, Buffer.from(value, "base64"), host)
      : "this host cannot read it yet; try again";
  if (why !== null)
    throw invalid([...path, "https", "certificate"], `the secret ${secret} cannot be used: ${why}`);
}

/** Throws `bad_request` unless a secret's new value can serve every group that has it as its certificate. */
export function requireFitsSites(deps: Deps, secret: string, value: Buffer): void {
  for (const { name, desiredState } of deps.queries.registry.elasticClusters.values()) {
    const { https } = desiredState ?? {};
    const why = https?.certificate.secret === secret ? whyUnusable(deps, value, https.host) : null;
    if (why === null) continue;
    const rule = `cannot be the certificate of scaling group ${name}: ${why}`;
    throw new AppError("bad_request", { field: "secret", rule });
  }
}

function whyUnusable({ clock }: Deps, value: Buffer, host: string): string | null {
  const parsed = parseServerCertificate(value.toString(), host);
  if (typeof parsed === "string") return parsed;
  const { expiresAt } = parsed;
  return expiresAt.getTime() < clock.now() ? `its certificate expired at ${expiresAt.toISOString()}` : null;
}
