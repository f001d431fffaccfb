import { Type, type TSchema } from "typebox";

import { AnyObject, returns } from "#agent/api/openapi/operation.ts";

import { BdbView } from "./database-response-schemas.ts";
import { BootstrapView } from "./bootstrap.ts";
import { ClusterView } from "./cluster.ts";
import { NotAcceptable } from "./errors.ts";
import { READ, defineRoutes } from "./route-access.ts";
import { LicenseView } from "./license.ts";
import { NodeStatusView } from "./node-status.ts";
import { NodeView } from "./nodes.ts";
import { PolicyView } from "./cluster-policy.ts";
import { BootstrapBody } from "./bootstrap-schemas.ts";
import { UserView } from "./users.ts";

/** Schemas by Redis Enterprise object name. `bootstrap` is a request body; the others are responses. */
const OBJECTS: Readonly<Record<string, TSchema>> = {
  bdb: BdbView,
  bootstrap: BootstrapBody,
  bootstrap_status: BootstrapView,
  cluster: ClusterView,
  cluster_settings: PolicyView,
  license: LicenseView,
  node: NodeView,
  node_status: NodeStatusView,
  user: UserView,
};

const SchemaQuery = Type.Object({ object: Type.Optional(Type.String({ maxLength: 128 })) });

/** GET /v1/jsonschema?object=NAME: the schema of one object; without a name, all of them. */
export const jsonSchemaRoutes = defineRoutes("Cluster", (route) => {
  route("GET /v1/jsonschema", READ, { querystring: SchemaQuery })
    .describe(
      "getJsonSchema",
      "Get the JSON Schema of the type named by `object`, or of all types",
      returns(AnyObject),
    )
    .handle(async ({ query }) => {
      const { object = "" } = query;
      if (object === "") return OBJECTS;
      const found = Object.hasOwn(OBJECTS, object) ? OBJECTS[object] : undefined;
      if (found !== undefined) return found;
      const rule = `must be one of ${Object.keys(OBJECTS).join(", ")}`;
      throw new NotAcceptable("unknown_object", { field: "object", rule });
    });
});
