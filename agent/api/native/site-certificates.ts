import type { FastifyReply, FastifyRequest } from "fastify";

import { writeContext } from "#agent/api/http/caller-context.ts";
import { secretExpiryReader } from "#agent/lib/secret-expiry.ts";
import { certificateStatusesOf, type SiteCertificateStatus } from "#shared/acme/certificate-status.ts";
import { whyNoRenewal } from "#shared/acme/next-orders.ts";
import { ACCEPT_TERMS_COMMAND } from "#shared/acme/settings.ts";
import type { SiteCertificate } from "#shared/contract/certificates.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { SCALING_GROUPS_TOPIC } from "#shared/registry/tables.ts";

import { defineRoutes, OPERATE, orDeployer, READ_CLUSTER, WRITE } from "./route-access.ts";
import { reachOf } from "#agent/api/http/caller-reach.ts";

const RENEWAL_NOTE =
  "A certificate is served until its successor has arrived. `GET /certificates` shows the progress in `is_renewing`.";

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
        topics: ["siteCertificates", "acmeAccounts", "secrets", SCALING_GROUPS_TOPIC, "instances"],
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

  route("POST /certificates/:name/renew", WRITE)
    .describe("renewCertificate", "Replace a certificate and its key, and revoke the former one", {
      pathParams: { name: "A host name of a site. The certificate of a removed site is only revoked." },
    })
    .about(RENEWAL_NOTE)
    .handle((request, reply) => renew(request, reply, request.params.name.toLowerCase()));

  route("POST /certificates/renew", WRITE)
    .describe("renewAllCertificates", "Deactivate and replace the ACME account, and renew every certificate")
    .about(RENEWAL_NOTE)
    .handle((request, reply) => renew(request, reply, null));

  async function renew(
    request: FastifyRequest & { readonly body: { readonly revoke?: boolean } | null },
    reply: Pick<FastifyReply, "code">,
    name: string | null,
  ) {
    const reason = whyNoRenewal(queries.registry, name);
    if (reason !== null)
      throw new AppError("change_refused", { what: `renew ${name ?? "the certificates"}`, reason });
    await commands.submit(
      { type: "acme.renew", name, revokes: request.body?.revoke ?? true },
      writeContext(request),
    );
    reply.code(202);
    return { names: name === null ? [...queries.registry.siteCertificates.keys()].toSorted() : [name] };
  }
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
    is_renewing: status.isRenewing ?? false,
    warnings: [...(status.warnings ?? [])],
  };
}
