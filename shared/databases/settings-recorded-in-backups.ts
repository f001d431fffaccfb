import { isSecret } from "#shared/lib/mask-secrets.ts";
import { canonicalJson } from "#shared/lib/canonical-json.ts";
import type { BackupSettings, DatabaseBackup } from "#shared/model/database-backups.ts";
import { ENGINES, type EngineKind } from "#shared/model/engine-kinds.ts";
import { isLikeChosenPort } from "#shared/model/former-chosen-ports.ts";
import { mayHaveChosenPort } from "#shared/registry/level-6/readers.ts";
import { appliedConfiguration, appliedSetOf } from "#shared/registry/queries/database-config.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { parseMemorySize } from "#shared/model/memory-size.ts";
import { labelOfOption } from "#shared/model/storage-fields.ts";

/** Engine options that backups omit, because they hold a login, or an address or file of one host. */
const NOT_PORTABLE =
  /^(?:requirepass|(?:master|primary)(?:auth|user)|listen|bind.*|port|unixsocket.*|dir|.*file(?:name)?|tls-.*|.*-announce-.*)$/i;
const MIB = 2 ** 20;

/** The applied settings of a node's replica set, as a backup records them; null if the node is in no set. */
export function settingsOf(
  state: Readonly<RegistryState>,
  node: string,
  engine: EngineKind,
): BackupSettings | null {
  const set = appliedSetOf(state, node);
  if (set === undefined) return null;
  const nodes =
    appliedConfiguration(state)?.nodes.filter(({ uuid }) => set.nodes.some((one) => one.uuid === uuid)) ?? [];
  const cfg = nodes.find(({ uuid }) => uuid === node)?.cfg ?? {};
  const all = [...new Set(nodes.flatMap((one) => Object.keys(one.cfg)))].toSorted();
  const limit = all.find((name) => name.toLowerCase() === ENGINES[engine].memory.option);
  const names = all.filter((name) => name !== limit);
  const isPortable = (name: string): boolean =>
    !isSecret(name) &&
    !NOT_PORTABLE.test(name) &&
    new Set(nodes.map((one) => canonicalJson(one.cfg[name] ?? null))).size === 1;
  return {
    name: set.name ?? null,
    promise: set.promise ?? "fast",
    ...(set.promise === "fast" && { isFastByChoice: true }),
    copies: set.nodes.length,
    ...(set.growsTo !== undefined && { growsTo: set.growsTo }),
    memory: parseMemorySize(cfg[limit ?? ""]) || null,
    port: set.port ?? null,
    ...(set.isPortPrivate && { isPortPrivate: true }),
    ...(set.port !== undefined &&
      !set.isPortPrivate &&
      !mayHaveChosenPort(state, set) && { isPortPublished: true }),
    readPort: set.readPort ?? null,
    ...(set.tls !== undefined && { tls: set.tls }),
    options: Object.fromEntries(names.filter(isPortable).map((name) => [name, cfg[name] ?? null])),
    omitted: names.filter((name) => !isPortable(name)),
  };
}

/** Whether a database that gets its port back from a backup keeps it private. */
export function isSavedPortPrivate({ port, isPortPrivate, isPortPublished }: BackupSettings): boolean {
  return isPortPrivate ?? (!isPortPublished && isLikeChosenPort(port ?? 0));
}

/** Returns the durability that a backup passes on to a new database, unless that gets the default. */
export function durabilityKeptBy({ engine, settings }: Pick<DatabaseBackup, "engine" | "settings">) {
  // PostgreSQL, the engine with storage fields, has always been `safe` by default.
  const isDefault =
    settings?.promise === "fast" && !settings.isFastByChoice && !ENGINES[engine].hasStorageFields;
  return isDefault ? undefined : settings?.promise;
}

/** Lines for the job log on how a restored database differs from the one that was backed up. */
export function settingDifferences(
  saved: BackupSettings | undefined,
  now: BackupSettings,
): readonly string[] {
  if (saved === undefined)
    return [
      "The backup was created before muster 0.4 and records no settings. Check the durability mode, the memory limit and the options.",
    ];
  const [before, after] = [labelled(saved), labelled(now)];
  const changed = [...new Set([...before.keys(), ...after.keys()])].filter(
    (label) => before.get(label) !== after.get(label),
  );
  return changed.map(
    (label) =>
      `${label}: ${before.get(label) ?? "not set"} in the backup, ${after.get(label) ?? "not set"} now`,
  );
}

function labelled(settings: BackupSettings): ReadonlyMap<string, string> {
  const {
    promise: durability,
    copies: replicas,
    memory,
    port,
    readPort,
    tls = null,
    options,
    omitted,
  } = settings;
  const values: (readonly [string, unknown])[] = [
    ["durability", durability],
    ["replicas", replicas],
    ["memory limit", memory && (memory % MIB === 0 ? `${memory / MIB}M` : `${memory} bytes`)],
    ["port", port],
    ["read port", readPort],
    ["TLS", tls],
    ...Object.entries(options).map(([name, value]) => [labelOfOption(name), value] as const),
    ...omitted.map((name) => [`option ${name}`, "a secret or per-host value"] as const),
  ];
  return new Map(
    values
      .filter(([, value]) => value !== null)
      .map(([label, value]) => [label, typeof value === "string" ? value : canonicalJson(value)]),
  );
}
