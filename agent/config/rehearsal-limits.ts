import { join } from "node:path";

import type { Config } from "./config.ts";

const READ_ONLY = "this cluster is a rehearsal, which writes no backups or exports";

/**
 * Removes every way to the original cluster from a rehearsal's configuration. The settings may be a copy of the
 * original's, whether they come from the registry or from the host.
 */
export function withRehearsalLimits(config: Config): Config {
  const { database, instances, mesh, ganeti, paths } = config;
  return {
    ...config,
    isRehearsal: true,
    database: { ...database, backups: { ...database.backups, refusal: READ_ONLY, isProvisional: true } },
    instances: {
      ...instances,
      shared: null,
      exports: join(paths.persistent, "exports"),
      exportRefusal: READ_ONLY,
    },
    mesh: { ...mesh, seeds: [], beacon: false },
    ganeti: { ...ganeti, domainSecret: null },
  };
}
