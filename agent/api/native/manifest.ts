import { Type } from "typebox";

import { ForceQuery } from "#shared/contract/dry-run.ts";
import {
  AppliedManifest,
  ExportedManifest,
  MANIFEST_SCHEMA,
  ManifestDiff,
  ManifestRequest,
} from "#shared/contract/manifest.ts";
import { exportManifest } from "#shared/manifest/manifest.ts";

import { JOB_NOTE } from "./jobs.ts";
import { applyManifest, diffManifest, requireManifestSupport } from "./manifest-applier.ts";
import { ADMIN_READ, defineRoutes, READ, WRITE } from "./route-access.ts";

const ExportQuery = Type.Object({
  with_secrets: Type.Optional(Type.Boolean({ description: "Do not mask values that look like passwords." })),
  with_origin: Type.Optional(
    Type.Boolean({
      description:
        "Add `exported_from` and databases' `logins`, which the command line of 0.4.0 refuses. Since 0.5.0.",
    }),
  ),
});

/** Routes that describe the whole cluster in one document, and change it to match one. */
export const manifestRoutes = defineRoutes("Manifest", (route, deps, app) => {
  route("GET /manifest", ADMIN_READ, { querystring: ExportQuery, response: { 200: ExportedManifest } })
    .describe("exportManifest", "Describe the cluster as a manifest")
    .handle(async (request) => {
      await requireManifestSupport(deps);
      const { with_secrets: showsSecrets = false, with_origin: namesOrigin = false } = request.query;
      if (showsSecrets) app.accessAudit.secretRead(request);
      return exportManifest(deps.queries, {
        showsSecrets,
        namesOrigin,
        openLogins: deps.queries.logins.open,
      });
    });

  route("GET /manifest/schema", READ, { response: { 200: Type.Unknown() } })
    .describe("getManifestSchema", "Get the JSON Schema of a manifest")
    .handle(async () => MANIFEST_SCHEMA);

  route("POST /manifest/diff", WRITE, { body: ManifestRequest, response: { 200: ManifestDiff } })
    .describe("diffManifest", "List what applying a manifest would change and lose")
    .about("In a `bad_request`, `field` is a JSON Pointer into the manifest, without the leading slash.")
    .handle((request) => diffManifest(deps, request, request.body));

  route("POST /manifest/apply", WRITE, {
    querystring: ForceQuery,
    body: ManifestRequest,
    response: { 200: AppliedManifest },
  })
    .describe("applyManifest", "Change the cluster to match a manifest, in one job")
    .about(JOB_NOTE)
    .handle((request) => applyManifest(deps, request, request.body));
});
