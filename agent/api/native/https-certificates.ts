import { parseServerCertificate } from "#agent/lib/server-certificate.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { DocumentPath } from "#shared/contract/check-document.ts";
import { invalid } from "#shared/manifest/draft.ts";
import { namesOf, type Https } from "#shared/model/https.ts";
import { describeSite, sitesOf } from "#shared/registry/queries/sites.ts";
import { secretContext } from "#shared/registry/records/secret.ts";
import type { NativeDeps } from "./native-deps.ts";

type Deps = Pick<NativeDeps, "queries" | "secrets" | "clock">;

/** Throws `bad_request` if a site has a secret as its certificate, and that cannot serve its names. */
export function requireCertificate(deps: Deps, path: DocumentPath, https: Https): void {
  if (https.certificate === undefined) return;
  const { secret } = https.certificate;
  const stored = deps.queries.registry.secrets.get(secret);
  const value = stored && deps.secrets.open(stored.ciphertext, secretContext(secret));
  const why =
    typeof value === "string"
      ? whyUnusable(deps, Buffer.from(value, "base64"), https)
      : "this host cannot read it yet; try again";
  if (why !== null)
    throw invalid([...path, "https", "certificate"], `the secret ${secret} cannot be used: ${why}`);
}

/** Throws `bad_request` unless a secret's new value can serve every site that has it as its certificate. */
export function requireFitsSites(deps: Deps, secret: string, value: Buffer): void {
  for (const site of sitesOf(deps.queries.registry)) {
    const why = site.https.certificate?.secret === secret ? whyUnusable(deps, value, site.https) : null;
    if (why === null) continue;
    const rule = `cannot be the certificate of ${describeSite(site)}: ${why}`;
    throw new AppError("bad_request", { field: "secret", rule });
  }
}

function whyUnusable({ clock }: Deps, value: Buffer, https: Https): string | null {
  const parsed = parseServerCertificate(value.toString(), ...namesOf(https));
  if (typeof parsed === "string") return parsed;
  const { expiresAt } = parsed;
  return expiresAt.getTime() < clock.now() ? `its certificate expired at ${expiresAt.toISOString()}` : null;
}
