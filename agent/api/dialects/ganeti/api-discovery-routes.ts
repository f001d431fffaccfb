import { Type } from "typebox";

import { Integer, returns, Texts } from "#agent/api/openapi/operation.ts";

import { READ_ALWAYS } from "./route-access.ts";
import { defineRoutes } from "./register-route.ts";
import { Reference } from "./operation-docs.ts";

/** The remote API version, unchanged since Ganeti 2. */
const VERSION = 2;

const RESOURCES = {
  "/": ["2", "version"],
  "/2": ["features", "filters", "groups", "info", "instances", "jobs", "networks", "nodes", "os", "tags"],
} as const;

const FEATURES = [
  "node-migrate-reqv1",
  "node-evac-res1",
  "instance-create-reqv1",
  "instance-reinstall-reqv1",
];

/** API discovery routes, available in any cluster state. */
export const rootRoutes = defineRoutes("Cluster", (route) => {
  const links = (base: string, names: readonly string[]) =>
    names.map((name) => ({ name, uri: `${base}/${name}` }));
  route("GET /", READ_ALWAYS)
    .describe("listRoot", "List the root resources", returns(Type.Array(Reference)))
    .handle(() => links("", RESOURCES["/"]));
  route("GET /2", READ_ALWAYS)
    .describe("listResources", "List the resources under `/2`", returns(Type.Array(Reference)))
    .handle(() => links("/2", RESOURCES["/2"]));
  route("GET /version", READ_ALWAYS)
    .describe("getVersion", "Get the API version (2)", returns(Integer))
    .handle(() => VERSION);
  route("GET /2/features", READ_ALWAYS)
    .describe("listFeatures", "List supported features", returns(Texts))
    .handle(() => FEATURES);
});
