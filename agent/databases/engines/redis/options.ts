import { CfgRefused, type DesiredEngineState } from "#agent/databases/engines/engine-interface.ts";
import { isOpen } from "#shared/databases/proxy-user-variants.ts";
import { DURABLE_REDIS_OPTIONS } from "#shared/model/durability-options.ts";
import { FENCE_REPLICA_COUNT, REPLICA_LAG, REPLICAS_NEEDED } from "./fence-commands.ts";

export { FENCE_REPLICA_COUNT, REPLICA_LAG, REPLICAS_NEEDED };

/** Redis option values, keyed by their modern names. */
export type Options = Readonly<Record<string, string>>;

export const APPEND_ONLY = "appendonly";

/** Redis options that the operator cannot change, with the reasons. Specifying the current value is allowed. */
const IMMUTABLE_OPTIONS: Options = {
  port: "the address of a running database is fixed",
  "tls-port": "the address of a running database is fixed",
  bind: "the address of a running database is fixed",
  requirepass: "muster sets this option from the application credentials",
  masteruser: "muster sets this option from the replication credentials",
  masterauth: "muster sets this option from the replication credentials",
  "replica-read-only": "only the primary may accept writes",
  dir: "the agent depends on the location of the data files",
  dbfilename: "the agent depends on the location of the data files",
};

/** The options that cluster-tls.ts sets. */
const CLUSTER_TLS_OPTION = /^tls-(?:(?:cert|key|ca-cert)-file|auth-clients|replication)$/;

export interface OptionChange {
  readonly name: string;
  readonly from: string;
  readonly to: string;
}

export interface OptionPlan {
  readonly changes: readonly OptionChange[];
  /** The original values of all Redis options that are now overridden. */
  readonly former: Options;
}

/** Converts the operator's options to `CONFIG SET` form. Throws `CfgRefused` for invalid ones. */
export function optionsOf(cfg: Readonly<Record<string, unknown>>): Options {
  const entries = Object.entries(cfg).map(([written, value]) => {
    const name = written.toLowerCase().replace("slave", "replica");
    if (!/^[a-z][\w-]*$/.test(name)) throw new CfgRefused(written, "Redis has no such option");
    return [name, textOf(written, value)] as const;
  });
  const options = Object.fromEntries(entries);
  if (!/^\d{1,4}$/.test(options[REPLICAS_NEEDED] ?? "0")) {
    throw new CfgRefused(REPLICAS_NEEDED, "must be a number of replicas");
  }
  const appends = options[APPEND_ONLY]?.toLowerCase();
  if (appends !== undefined) {
    if (appends !== "yes" && appends !== "no") throw new CfgRefused(APPEND_ONLY, "must be yes or no");
    options[APPEND_ONLY] = appends;
  }
  if (options[REPLICA_LAG] === "0") throw new CfgRefused(REPLICA_LAG, "must be at least 1");
  return options;
}

/** Returns a database's options. Those required by its login, durability mode and TLS override the operator's. */
export function optionsFor(
  { cfg, user, replicaSet, pausesCompaction }: DesiredEngineState,
  defaults: Options,
): Options {
  const isSafe = replicaSet?.promise === "safe";
  const isOverridden = (name: string): boolean =>
    replicaSet?.tls !== undefined && CLUSTER_TLS_OPTION.test(name);
  return {
    ...defaults,
    // In `safe` mode, a Redis without a replica refuses writes at once instead of waiting for a confirmation.
    ...(isSafe &&
      replicaSet.peers.length > 0 &&
      replicaSet.quorum !== 1 && { [REPLICAS_NEEDED]: "1", [REPLICA_LAG]: "2" }),
    ...Object.fromEntries(Object.entries(optionsOf(cfg)).filter(([name]) => !isOverridden(name))),
    ...(isSafe && DURABLE_REDIS_OPTIONS),
    ...(pausesCompaction && { "auto-aof-rewrite-percentage": "0" }),
    // In protected mode, a Redis whose default user has no password accepts connections from its own host only.
    ...(isOpen(user) && { "protected-mode": "no" }),
  };
}

function textOf(name: string, value: unknown): string {
  if (typeof value === "boolean") return value ? "yes" : "no";
  if (typeof value === "string" || typeof value === "number") return String(value);
  if (Array.isArray(value)) return value.map((part) => textOf(name, part)).join(" ");
  throw new CfgRefused(name, "must be a string, a number, true, false or a list of these");
}

/**
 * Plans the changes that reach the desired options. A removed option reverts to its original value.
 *
 * @param current The values of all desired and previously set options that Redis supports.
 */
export function planOptions(desired: Options, former: Options, current: Options): OptionPlan {
  const unknown = Object.keys(desired).find((name) => !Object.hasOwn(current, name));
  if (unknown !== undefined)
    throw new CfgRefused(
      unknown,
      `Redis has no such option${unknown.startsWith("tls-") ? ", or was built without TLS" : ""}`,
    );
  const changes = Object.entries({ ...former, ...desired }).flatMap(([name, to]) => {
    const from = current[name];
    return from === undefined || from === to ? [] : [{ name, from, to }];
  });
  const forbidden = changes.find(
    ({ name }) => Object.hasOwn(IMMUTABLE_OPTIONS, name) && Object.hasOwn(desired, name),
  );
  if (forbidden !== undefined) {
    throw new CfgRefused(forbidden.name, `cannot be changed here: ${IMMUTABLE_OPTIONS[forbidden.name]}`);
  }
  const names = Object.keys(desired);
  return {
    changes,
    former: Object.fromEntries(names.map((name) => [name, former[name] ?? current[name] ?? ""])),
  };
}
