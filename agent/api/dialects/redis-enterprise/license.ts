import { Type, type Static } from "typebox";

import type { Queries } from "#agent/api/ports.ts";
import { writeContext } from "#agent/api/http/caller-context.ts";
import { licenseViolation } from "#shared/cluster/bootstrap/license-format.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { LICENSE_CHARS_MAX } from "#shared/registry/limits.ts";

import { clusterOf } from "./cluster.ts";
import { READ_SETTINGS, WRITE, defineRoutes } from "./route-access.ts";
import { CLUSTER } from "./cluster-policy.ts";

/** Clients read the license text from `license` or `key`. Its limits are not parsed: Muster enforces none. */
export const LicenseView = Type.Object({
  license: Type.String(),
  key: Type.String(),
  expired: Type.Boolean(),
  features: Type.Array(Type.String()),
  shards_limit: Type.Integer(),
  ram_shards_limit: Type.Integer(),
  ram_shards_in_use: Type.Integer(),
  flash_shards_limit: Type.Integer(),
  flash_shards_in_use: Type.Integer(),
});

const LicenseBody = Type.Object({ license: Type.String({ maxLength: LICENSE_CHARS_MAX }) });

export const licenseRoutes = defineRoutes("Cluster", (route, { commands, queries }) => {
  route("GET /v1/license", READ_SETTINGS, { response: { 200: LicenseView } })
    .describe("getLicense", "Get the license; 404 if none is stored")
    .handle(async () => toLicense(queries));

  route("PUT /v1/license", WRITE, { body: LicenseBody })
    .describe("setLicense", "Store a license", {
      responses: {
        200: {
          means:
            "The stored license. If `license` is an empty string, the license is removed and the response has no body.",
          body: LicenseView,
        },
      },
    })
    .handle(async (request, reply) => {
      const { license } = request.body;
      const violation = licenseViolation(license);
      if (violation !== null) throw new AppError("invalid_license", { violation });
      await commands.submit({ type: "cluster.configure", license }, writeContext(request, CLUSTER));
      // An empty string removes the license, so the response has no body.
      return license === "" ? reply.send() : reply.send(toLicense(queries));
    });
});

function toLicense(queries: Queries): Static<typeof LicenseView> {
  const { license } = clusterOf(queries);
  if (license === "") throw new AppError("not_found", { what: "a license" });
  return {
    license,
    key: license,
    expired: false,
    features: [],
    shards_limit: 0,
    ram_shards_limit: 0,
    ram_shards_in_use: 0,
    flash_shards_limit: 0,
    flash_shards_in_use: 0,
  };
}
