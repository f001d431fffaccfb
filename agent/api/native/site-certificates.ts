import { writeContext } from "#agent/api/http/caller-context.ts";
import { secretExpiryReader } from "#agent/lib/secret-expiry.ts";
import { certificateStatusesOf, type SiteCertificateStatus } from "#shared/acme/certificate-status.ts";
import { ACCEPT_TERMS_COMMAND } from "#shared/acme/settings.ts";
import type { SiteCertificate } from "#shared/contract/certificates.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { SCALING_GROUPS_TOPIC } from "#shared/registry/tables.ts";

import { defineRoutes, OPERATE, orDeployer, READ_CLUSTER } from "./route-access.ts";
import { reachOf } from "#agent/api/http/caller-reach.ts";

export const siteCertificateRoutes = defineRoutes("Certificates of sites", (route, deps) => {
  const { commands, queries, clock } = deps;
  const secretExpiry = secretExpiryReader(deps.secrets);
  const list = (): SiteCertificate[] =>
    certificateStatusesOf(queries, clock.now(), secretExpiry).map((one) => toCertificate(one, clock.now()));
  const byAcme = (name: string): SiteCertificate => {
    const found = list().find((one) => one.name === name && one.secret === null);
    if (found === undefined) throw new AppError("not_found", { what: `a certificate by ACME for ${name}` });
    return found;
  };

  route(
    "GET /certificates",
    orDeployer({
      ...READ_CLUSTER,
      shows: {
        topics: ["siteCertificates", "secrets", SCALING_GROUPS_TOPIC, "instances"],
        hasLiveData: true,
      },
    }),
  )
    .describe("listCertificates", "List the certificate of each host name that a site has")
    .handle(async (request) => {
      const { hasWorkload } = reachOf(request, queries.registry);
      const shown = list().map((one) => ({ ...one, sites: one.sites.filter(hasWorkload) }));
      return { certificates: shown.filter(({ sites }) => sites.length > 0) };
    });

  route("POST /certificates/:name/retry", OPERATE)
    .describe("retryCertificate", "End the pause after a failed order", {
      pathParams: { name: "A host name of a site." },
    })
    .about("The CA's limits still apply. Nothing changes unless the last attempt has failed.")
    .handle(async (request) => {
      const { name } = byAcme(request.params.name.toLowerCase());
      await commands.submit({ type: "acme.retry", name }, writeContext(request));
      return byAcme(name);
    });
});

function toCertificate(status: SiteCertificateStatus, now: number): SiteCertificate {
  const { name, sites, secret, expiresAt, nextAttemptAt = null, obstacle } = status;
  const remedy = obstacle?.kind === "terms" ? `; run \`${ACCEPT_TERMS_COMMAND}\`` : "";
  return {
    name,
    sites: [...sites],
    secret,
    state: expiresAt === null ? "missing" : now > expiresAt ? "expired" : "valid",
    expires_at_ms: expiresAt,
    next_order_at_ms: nextAttemptAt,
    problem: obstacle === undefined ? null : `${obstacle.reason}${remedy}`,
  };
}
