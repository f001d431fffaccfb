import { MANIFEST_SCHEMA } from "#shared/contract/manifest.ts";
import { exportManifest } from "#shared/manifest/manifest.ts";

import { JOB_NOTE } from "./jobs.ts";
import { applyManifest, diffManifest, awaitCurrentRegistry } from "./manifest-applier.ts";
import { ADMIN_READ, defineRoutes, orDeployer, READ, WRITE } from "./route-access.ts";

/** Routes that describe the whole cluster in one document, and change it to match one. */
export const manifestRoutes = defineRoutes("Manifest", (route, deps, app) => {
  route("GET /manifest", ADMIN_READ)
    .describe("exportManifest", "Describe the cluster as a manifest")
    .handle(async (request) => {
      await awaitCurrentRegistry(deps);
      const { with_secrets: showsSecrets = false } = request.query;
      if (showsSecrets) app.accessAudit.secretRead(request);
      const { open: openLogins, cipher } = deps.queries.logins;
      return exportManifest(deps.queries, { showsSecrets, openLogins, cipher });
    });

  route("GET /manifest/schema", orDeployer(READ))
    .describe("getManifestSchema", "Get the JSON Schema of a manifest")
    .handle(async () => MANIFEST_SCHEMA);

  route("POST /manifest/diff", orDeployer(WRITE))
    .describe("diffManifest", "List what applying a manifest would change and lose")
    .about("In a `bad_request`, `field` is a JSON Pointer into the manifest, without the leading slash.")
    .handle((request) => diffManifest(deps, request, request.body));

  route("POST /manifest/apply", orDeployer(WRITE))
    .describe("applyManifest", "Change the cluster to match a manifest, in one job")
    .about(JOB_NOTE)
    .handle((request) => applyManifest(deps, request, request.body));
});
