import type { FastifyPluginAsyncTypebox } from "@fastify/type-provider-typebox";

import type { Commands, Queries } from "#agent/api/ports.ts";
import { writeContext } from "#agent/api/http/route-helpers.ts";
import type { Authorities } from "#agent/ports/credentials.ts";
import { Authority, AuthorityPatch, NewAuthority } from "#shared/contract/certificate-authority.ts";
import { AppError } from "#shared/errors/app-error.ts";

import { READ_SETTINGS, WRITE } from "./route-access.ts";

interface Deps {
  readonly commands: Commands;
  readonly queries: Queries;
  readonly authorities?: Authorities;
}

/** Routes for the CA that issues the agents' API certificates. Its private key is never returned. */
export const authorityRoutes: FastifyPluginAsyncTypebox<Deps> = async (app, deps) => {
  const { commands, queries, authorities } = deps;
  const response = { 200: Authority };
  const currentView = () => {
    const { certificate = null, forAll = false } = queries.registry.cluster?.authority ?? {};
    return { certificate, for_all: forAll };
  };

  app.get("/authority", { schema: { response }, config: READ_SETTINGS }, async () => currentView());

  app.put("/authority", { schema: { body: NewAuthority, response }, config: WRITE }, async (request) => {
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

  app.patch("/authority", { schema: { body: AuthorityPatch, response }, config: WRITE }, async (request) => {
    const authority = queries.registry.cluster?.authority;
    if (authority === undefined) throw new AppError("not_found", { what: "an authority" });
    await commands.submit(
      { type: "authority.set", ...authority, forAll: true, instead_of: authority.key },
      writeContext(request, { topic: "cluster", id: "" }),
    );
    return currentView();
  });
};
