import { writeContext } from "#agent/api/http/caller-context.ts";
import { enforceReview, reviewOf } from "#agent/api/http/dry-run.ts";
import { certificatesIn } from "#agent/lib/pem-certificates.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { authoritySwitchLosses } from "#shared/planner/authority-losses.ts";
import { caBundleOf } from "#shared/registry/queries/trusted-authorities.ts";
import { secretContext } from "#shared/registry/records/secret.ts";

import { READ_SETTINGS, WRITE, defineRoutes } from "./route-access.ts";

const CLUSTER = { topic: "cluster", id: "" } as const;

/** Routes for the CA that issues the agents' API certificates. Its private key is never returned. */
export const authorityRoutes = defineRoutes("Access", (route, deps) => {
  const { commands, queries, secrets } = deps;
  const currentView = () => {
    const { authority, nextAuthority: next } = queries.registry.cluster ?? {};
    return {
      certificate: caBundleOf(queries.registry) ?? null,
      for_all: authority?.forAll ?? false,
      ...(next && { next: { certificate: next.certificate, created_at_ms: next.createdAt } }),
    };
  };
  const authorities = () => {
    if (deps.authorities === undefined) throw new AppError("not_found", { what: "the cluster CA" });
    return deps.authorities;
  };
  const createFrom = ({ certificate, key }: { readonly certificate?: string; readonly key?: string }) => {
    const given = certificate === undefined || key === undefined ? null : { certificate, key };
    if (given === null && (certificate ?? key) !== undefined)
      throw new AppError("bad_request", {
        field: "key",
        rule: "must be specified together with certificate; send both or neither",
      });
    return authorities().createEncrypted(given);
  };
  /** Returns the names of the secrets that have a certificate of the first chain, and none of the second. */
  const secretsWithOnly = (current: string, next: string): string[] => {
    const [had, needed] = [fingerprintsIn(current), fingerprintsIn(next)];
    return [...queries.registry.secrets.values()].flatMap(({ name, ciphertext }) => {
      const value = Buffer.from(secrets.open(ciphertext, secretContext(name)) ?? "", "base64");
      const held = fingerprintsIn(value.toString());
      return !held.isDisjointFrom(had) && held.isDisjointFrom(needed) ? name : [];
    });
  };

  route("GET /authority", READ_SETTINGS)
    .describe("getAuthority", "Get the certificate of the cluster CA, which issues the agents' certificates")
    .handle(async () => currentView());

  route("PUT /authority", WRITE)
    .describe("replaceAuthority", "Replace the cluster CA")
    .about(
      "Installs the CA in the request, or generates a new one. All agents immediately switch to certificates issued by the new CA, which cuts off clients that trust only the former one. `POST /authority/renewal` avoids that.",
    )
    .handle(async (request) => {
      const next = await createFrom(request.body);
      await commands.submit({ type: "authority.set", ...next, forAll: true }, writeContext(request, CLUSTER));
      return currentView();
    });

  route("POST /authority/renewal", WRITE)
    .describe("startAuthorityRenewal", "Start a renewal of the cluster CA with an overlap")
    .about(
      "Stores the CA in the request, or a generated one, as the next CA. `GET /authority` then returns both certificates, while the current CA goes on issuing.",
    )
    .handle(async (request) => {
      const { certificate, key } = await createFrom(request.body);
      await commands.submit(
        { type: "authority.prepare", certificate, key, instead_of: null },
        writeContext(request),
      );
      return currentView();
    });

  route("DELETE /authority/renewal", WRITE)
    .describe("cancelAuthorityRenewal", "Discard the next CA of a pending renewal")
    .handle(async (request) => {
      await commands.submit({ type: "authority.cancel" }, writeContext(request));
      return currentView();
    });

  route("POST /authority/switch", WRITE)
    .describe("switchAuthority", "Finish a renewal: let the next CA issue all certificates")
    .about("Needs `force` if a secret holds the current CA's certificate, but not the next one's.")
    .handle(async (request) => {
      const { review: _review, acceptedLosses: _accepted, ...context } = writeContext(request);
      const { cluster } = queries.registry;
      const { authority, nextAuthority: next } = cluster ?? {};
      if (authority === undefined || next === undefined) {
        const reason = "no renewal is pending; start one with `muster ca renew --overlap`";
        throw new AppError("change_refused", { what: "switch to the next CA", reason });
      }
      await authorities().requireUsable(next);
      const losses = authoritySwitchLosses(queries, secretsWithOnly(authority.certificate, next.certificate));
      enforceReview(reviewOf(request), { cluster, losses });
      await commands.submit({ type: "authority.switch", certificate: next.certificate }, context);
      return currentView();
    });

  route("PATCH /authority", WRITE)
    .describe(
      "extendAuthority",
      "Replace the hosts' certificates from before the cluster had a CA with ones issued by it",
    )
    .handle(async (request) => {
      const authority = queries.registry.cluster?.authority;
      if (authority === undefined) throw new AppError("not_found", { what: "the cluster CA" });
      await commands.submit(
        { type: "authority.set", ...authority, forAll: true, instead_of: authority.key },
        writeContext(request, CLUSTER),
      );
      return currentView();
    });
});

function fingerprintsIn(pem: string): Set<string> {
  return new Set(certificatesIn(pem).map(({ fingerprint256 }) => fingerprint256));
}
