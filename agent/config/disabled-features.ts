import { BACKUPS_FEATURE } from "#shared/model/settings.ts";
import type { Config } from "./config.ts";
import type { Merged } from "./merge-assigned-settings.ts";

interface Feature {
  readonly name: string;
  readonly disable: (config: Config, reason: string) => Partial<Config>;
}

/**
 * By unit of settings (see `unitOf`), the feature that a host disables while it rejects them: previous values and
 * defaults may be weaker than the operator's. The other units tune what cannot be turned off, or are off by default
 * and in use by running instances.
 */
const FEATURES: ReadonlyMap<string, Feature> = new Map(
  Object.entries<Feature>({
    "database.backup_": {
      name: BACKUPS_FEATURE,
      disable: ({ database }, refusal) => ({
        database: { ...database, backups: { ...database.backups, refusal } },
      }),
    },
    "database.health_listen": {
      name: "database health checks",
      disable: ({ database }) => ({ database: { ...database, healthListen: [] } }),
    },
    "database.port_listen": {
      name: "database proxy ports",
      disable: ({ database }) => ({ database: { ...database, portListen: [] } }),
    },
    "sentinel.": {
      name: "Sentinel ports",
      disable: ({ sentinel }) => ({ sentinel: { ...sentinel, listen: [] } }),
    },
    exports_path: {
      name: "instance exports",
      disable: ({ instances }, exportRefusal) => ({ instances: { ...instances, exportRefusal } }),
    },
    "ganeti.users": {
      name: "logins from Ganeti's users file",
      disable: ({ ganeti }) => ({ ganeti: { ...ganeti, users: null } }),
    },
    "ganeti.domain_secret": {
      name: "instance moves between clusters",
      disable: ({ ganeti }) => ({ ganeti: { ...ganeti, domainSecret: null } }),
    },
  }),
);

/** Returns the name of the feature that is disabled while a unit of settings is rejected, if there is one. */
export function featureOf(unit: string): string | undefined {
  return FEATURES.get(unit)?.name;
}

export function withFeaturesDisabled(config: Config, rejected: Merged["rejected"]): Config {
  let result = config;
  for (const [unit, problems] of rejected) {
    const feature = FEATURES.get(unit);
    if (feature === undefined) continue;
    const reason = `${feature.name} are disabled on ${config.name}, which cannot apply ${problems.join("; ")}`;
    result = { ...result, ...feature.disable(result, reason) };
  }
  return result;
}
