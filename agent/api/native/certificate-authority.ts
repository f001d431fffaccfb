import { writeContext } from "#agent/api/http/caller-context.ts";
import { Authority, AuthorityPatch, NewAuthority } from "#shared/contract/certificate-authority.ts";
import { AppError } from "#shared/errors/app-error.ts";

import { READ_SETTINGS, WRITE, defineRoutes } from "./route-access.ts";

/** Routes for the CA that issues the agents' API certificates. Its private key is never returned. */
export const authorityRoutes = defineRoutes("Access", (route, deps) => {
  const { commands, queries, authorities } = deps;
  const response = { 200: Authority };
  const currentView = () => {
    const { certificate = null, forAll = false } = queries.registry.cluster?.authority ?? {};
    return { certificate, for_all: forAll };
  };

  route("GET /authority", READ_SETTINGS, { response })
    .describe("getAuthority", "The certificate of the authority that issues those of the agents")
    .handle(async () => currentView());

  route("PUT /authority", WRITE, { body: NewAuthority, response })
    .describe("replaceAuthority", "Replace the authority")
    .about("By the one that is given, or by a new one. All agents show certificates of it at once.")
    .handle(async (request) => {
      const { certificate, key } = request.body;
      const given = certificate === undefined || key === undefined ? null : { certificate, key };
      if (given === null && (certificate ?? key) !== undefined)
        throw new AppError("bad_request", { field: "key", rule: "and certificate go together" });
      if (authorities === undefined) throw new AppError("not_found", { what: "an authority" });
      const next = await authorities.createEncrypted(given);
      await commands.submit(
        { type: "authority.set", ...next, forAll: true },
        writeContext(request, { topic: "cluster", id: "" }),
      );
      return currentView();
    });

  route("PATCH /authority", WRITE, { body: AuthorityPatch, response })
    .describe("extendAuthority", "Have it replace the certificates that older agents have made")
    .handle(async (request) => {
      const authority = queries.registry.cluster?.authority;
      if (authority === undefined) throw new AppError("not_found", { what: "an authority" });
      await commands.submit(
        { type: "authority.set", ...authority, forAll: true, instead_of: authority.key },
        writeContext(request, { topic: "cluster", id: "" }),
      );
      return currentView();
    });
});
