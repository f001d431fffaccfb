import type { TSchema } from "typebox";

import { ACCESS_ROUTES } from "./routes/access.ts";
import { BACKUP_ROUTES } from "./routes/backups.ts";
import { CERTIFICATE_ROUTES } from "./routes/certificates.ts";
import { CLUSTER_ROUTES } from "./routes/cluster.ts";
import { DATABASE_ROUTES } from "./routes/databases.ts";
import { DIAGNOSTIC_ROUTES } from "./routes/diagnostics.ts";
import { HOST_ROUTES } from "./routes/hosts.ts";
import { INSTANCE_ROUTES } from "./routes/instances.ts";
import { NETWORK_ROUTES } from "./routes/networks.ts";
import { SCALING_GROUP_ROUTES } from "./routes/scaling-groups.ts";
import { TASK_ROUTES } from "./routes/tasks.ts";
import { VOLUME_ROUTES } from "./routes/volumes.ts";

export interface RouteSchemas {
  /** Without a schema, the path's parameters are any strings. */
  readonly params?: TSchema;
  readonly querystring?: TSchema;
  readonly headers?: TSchema;
  readonly body?: TSchema;
  /** The JSON body by status. Absent if the route returns a file, a stream or nothing. */
  readonly response?: Readonly<Record<number, TSchema>>;
}

/**
 * The routes of the native API, by method and path. The agent validates requests and filters responses with these
 * schemas, and the CLI and the dashboard derive their calls from them (native-request.ts).
 */
export const NATIVE_ROUTES = {
  ...CLUSTER_ROUTES,
  ...HOST_ROUTES,
  ...ACCESS_ROUTES,
  ...DATABASE_ROUTES,
  ...INSTANCE_ROUTES,
  ...BACKUP_ROUTES,
  ...NETWORK_ROUTES,
  ...SCALING_GROUP_ROUTES,
  ...TASK_ROUTES,
  ...VOLUME_ROUTES,
  ...CERTIFICATE_ROUTES,
  ...DIAGNOSTIC_ROUTES,
} satisfies Readonly<Record<string, RouteSchemas>>;

export type NativeRoutes = typeof NATIVE_ROUTES;
export type NativeEndpoint = keyof NativeRoutes;
