import type { FastifyContextConfig } from "fastify";

import { writeContext } from "#agent/api/http/caller-context.ts";
import { toUsage, type Secret } from "#shared/contract/images-and-secrets.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { byText } from "#shared/lib/canonical-json.ts";
import { SECRET_BYTES_MAX } from "#shared/model/instance-environment.ts";
import { findReferences } from "#shared/instances/image-and-secret-references.ts";
import { secretContext } from "#shared/registry/records/secret.ts";
import { SCALING_GROUPS_TOPIC } from "#shared/registry/tables.ts";

import { requireFitsSites } from "./https-certificates.ts";
import { defineRoutes, READ_CLUSTER, WRITE } from "./route-access.ts";

const SECRETS = { topic: "secrets", id: "" } as const;
const READ_SECRETS: FastifyContextConfig = {
  ...READ_CLUSTER,
  shows: {
    topics: ["secrets", "instances", SCALING_GROUPS_TOPIC, "profiles", "tasks", "jobs"],
    target: () => SECRETS,
  },
};
const SECRET_PATH = { pathParams: { name: "Name of a secret." } };

/** Routes for secrets. No route returns a value: only an instance gets one. */
export const secretRoutes = defineRoutes("Images and secrets", (route, deps) => {
  const { commands, queries, secrets } = deps;
  const list = (): Secret[] => {
    const references = findReferences(queries).secrets;
    return [...queries.registry.secrets.values()]
      .toSorted((a, b) => byText(a.name, b.name))
      .map(({ name, by, changedAt }) => ({
        name,
        by,
        changed_at_ms: changedAt,
        ...toUsage(references.get(name)),
      }));
  };

  route("GET /secrets", READ_SECRETS)
    .describe("listSecrets", "List secrets, without their values")
    .handle(async () => {
      return { secrets: list() };
    });

  route("PUT /secrets/:name", WRITE)
    .describe("setSecret", "Create or replace a secret", SECRET_PATH)
    .about(
      "A running instance keeps the former value until it restarts. Load balancers take a new certificate at once.",
    )
    .handle(async (request) => {
      const { name } = request.params;
      const { secret, encoding = "utf8" } = request.body;
      const value = Buffer.from(secret, encoding);
      if (encoding === "base64" && value.toString("base64") !== secret)
        throw new AppError("bad_request", { field: "secret", rule: "is not in base64" });
      if (value.length > SECRET_BYTES_MAX)
        throw new AppError("too_large", { what: "the secret", limit_bytes: SECRET_BYTES_MAX });
      requireFitsSites(deps, name, value);
      const ciphertext = await secrets.encrypt(value.toString("base64"), secretContext(name));
      await commands.submit({ type: "secret.set", name, ciphertext }, writeContext(request, SECRETS));
      const stored = list().find((one) => one.name === name);
      if (stored === undefined) throw new AppError("not_found", { what: `the secret ${name}` });
      return stored;
    });

  route("DELETE /secrets/:name", WRITE)
    .describe("removeSecret", "Remove a secret that nothing uses", SECRET_PATH)
    .handle(async (request, reply) => {
      await commands.submit(
        { type: "secret.remove", name: request.params.name },
        writeContext(request, SECRETS),
      );
      reply.code(204);
      return null;
    });
});
