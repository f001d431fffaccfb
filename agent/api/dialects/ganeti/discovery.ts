import type { FastifyPluginAsync } from "fastify";

import { READ_ALWAYS } from "./route-access.ts";
import { serve } from "./register-route.ts";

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
export const rootRoutes: FastifyPluginAsync = async (app) => {
  for (const [url, names] of Object.entries(RESOURCES)) {
    const base = url === "/" ? "" : url;
    const list = names.map((name) => ({ name, uri: `${base}/${name}` }));
    serve(app, { method: "GET", url, config: READ_ALWAYS }, () => list);
  }
  serve(app, { method: "GET", url: "/version", config: READ_ALWAYS }, () => VERSION);
  serve(app, { method: "GET", url: "/2/features", config: READ_ALWAYS }, () => FEATURES);
};
