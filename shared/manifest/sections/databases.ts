import type { Manifest } from "#shared/contract/manifest.ts";
import { nodeLocationsOf } from "#shared/databases/ha/set-replicas.ts";
import { backupJobSpec, lockOf } from "#shared/databases/plans/backup-restore-reinitialize.ts";
import { orderStep } from "#shared/databases/plans/plan-dispatch.ts";
import { portFieldsOf } from "#shared/databases/plans/port-allocation.ts";
import { initialDurabilityOf, initialReplicasOf } from "#shared/databases/plans/creation-defaults.ts";
import { storesDatabaseChoices } from "#shared/registry/level-6/readers.ts";
import { isKind } from "#shared/errors/app-error.ts";
import { formatNameList } from "#shared/lib/human-readable-format.ts";
import { withoutSecrets } from "#shared/lib/mask-secrets.ts";
import { planLogins, rolesOf } from "#shared/manifest/database-logins.ts";
import { invalid, type Draft } from "#shared/manifest/draft.ts";
import {
  compact,
  diff,
  formatSize,
  isSame,
  mibOf,
  requireUnchanged,
  sortedMap,
  unmask,
  type ExportContext,
  type Section,
  type Values,
} from "#shared/manifest/section.ts";
import { DEFAULT_ENGINE, ENGINES } from "#shared/model/engine-kinds.ts";
import { DEFAULT_LOCALE } from "#shared/model/locales.ts";
import { requireLevelForLocale } from "#shared/databases/level-6/locale-support.ts";
import { usersOfDatabases } from "#shared/registry/queries/workload-references.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { shardingFieldsIn } from "#shared/model/sharding.ts";
import { shardingRoleOf } from "#shared/registry/queries/sharding.ts";
import {
  allDatabases,
  databaseNamed,
  databases,
  isShadowed,
  type Database,
} from "#shared/registry/queries/databases.ts";
import { isClaimed } from "#shared/registry/queries/database-claims.ts";
import { refusedFieldOf, storageFieldsIn } from "#shared/model/storage-fields.ts";

type State = Readonly<RegistryState>;
type DatabaseSpec = NonNullable<Manifest["databases"]>[string];

const MIB = 2 ** 20;

function fieldsOf(state: State, database: Database) {
  const { engine = DEFAULT_ENGINE, memory, storage, tls, record } = database;
  const role = shardingRoleOf(state, record);
  return {
    engine,
    // A manifest that names either of these makes it a choice.
    replicas: record.growsTo === undefined ? database.replicaCount : null,
    durability: record.promise ?? (storesDatabaseChoices(state) ? null : database.durability),
    memory: sizeOf(memory),
    disk: sizeOf(storage.disk ?? null),
    extensions: storage.extensions ?? [],
    version: storage.version ?? null,
    locale: storage.locale ?? null,
    // A manifest that names a port publishes it.
    port: database.isPortPrivate ? null : database.port,
    read_port: database.readPort,
    tls: tls === "off" ? null : tls,
    sharding: role === "none" ? null : role,
    weight: record.weight ?? null,
    backup_interval_h: database.backupIntervalH,
    options: database.options,
  };
}
type Fields = ReturnType<typeof fieldsOf>;

const masked = (one: Fields): Fields => ({ ...one, options: withoutSecrets(one.options) });
const locksOf = (uuid: string, name: string) => [lockOf(uuid), lockOf(name.toLowerCase())];
const bytesOf = (size: string | null): number | null => (size === null ? null : mibOf(size) * MIB);
const sizeOf = (bytes: number | null): string | null =>
  bytes === null ? null : formatSize(Math.ceil(bytes / MIB));

const isDescribable = ({ isManaged, record }: Database): boolean => isManaged && record.name !== undefined;

function desiredOf(name: string, spec: DatabaseSpec, before: Fields | null): Fields {
  const path = ["databases", name];
  const engine = spec.engine ?? before?.engine ?? DEFAULT_ENGINE;
  const options = unmask(
    [...path, "options"],
    spec.options ?? {},
    before?.options,
    before && masked(before).options,
  );
  const { option } = ENGINES[engine].memory;
  if (Object.hasOwn(options, option))
    throw invalid([...path, "options", option], "is set by the field memory");
  const storage = storageFieldsIn({
    ...spec,
    disk: spec.disk === undefined ? undefined : mibOf(spec.disk) * MIB,
  });
  const memory = spec.memory === undefined ? null : mibOf(spec.memory) * MIB;
  const refusal = refusedFieldOf(engine, { ...storage, memory }, options);
  if (refusal !== null) throw invalid([...path, refusal.field], refusal.rule);
  if (before !== null && storage.locale !== undefined)
    requireUnchanged([...path, "locale"], before.locale ?? DEFAULT_LOCALE, storage.locale);
  return {
    engine,
    replicas: spec.replicas ?? before?.replicas ?? null,
    durability: spec.durability ?? before?.durability ?? null,
    memory: sizeOf(memory),
    disk: sizeOf(storage.disk ?? null),
    extensions: storage.extensions ?? before?.extensions ?? [],
    version: spec.version ?? before?.version ?? null,
    locale: before === null ? (storage.locale ?? null) : before.locale,
    port: spec.port ?? before?.port ?? null,
    read_port: spec.read_port ?? null,
    tls: spec.tls === "off" ? null : (spec.tls ?? before?.tls ?? null),
    sharding: spec.sharding === "none" ? null : (spec.sharding ?? before?.sharding ?? null),
    weight: spec.weight ?? before?.weight ?? null,
    backup_interval_h: spec.backup_interval_h ?? null,
    options: Object.fromEntries(Object.entries(options).filter(([, value]) => value !== null)),
  };
}

function planCreation(draft: Draft, name: string, spec: DatabaseSpec): void {
  const { newUuid } = draft.options;
  if (isClaimed(draft.state, name))
    throw invalid(
      ["databases", name],
      "a staged change gives another database this name; see `muster topology diff`",
    );
  const desired = desiredOf(name, spec, null);
  requireLevelForLocale(draft.state, storageFieldsIn({ locale: spec.locale }));
  const { engine, memory, port, read_port, tls, backup_interval_h, options } = desired;
  const { count: replicas, ...growth } = initialReplicasOf(spec.replicas, draft.state.members.size);
  const mode = initialDurabilityOf(spec.durability, options);
  const replicaset = newUuid();
  const uuids = Array.from({ length: replicas }, newUuid);
  const optional = {
    ...portFieldsOf(port),
    ...storageFieldsIn({ ...spec, disk: bytesOf(desired.disk) ?? undefined }),
    ...(tls !== null && { tls }),
    ...(Object.keys(options).length > 0 && { options }),
    ...shardingFieldsIn(spec),
  };
  const logins = planLogins(draft, { name, engine }, spec.logins);
  const later = {
    ...(read_port !== null && { read_port }),
    ...(backup_interval_h !== null && { backup_interval_h }),
    ...logins.change,
  };
  draft.newDatabases.add(name);
  draft.add({
    action: "create",
    kind: "database",
    name,
    fields: [...diff(null, { ...desired, replicas, durability: mode.promise }, masked), ...logins.fields],
    path: ["databases", name],
    steps: [
      orderStep({
        what: "create_database",
        set: {
          replicaset,
          name,
          engine,
          ...mode,
          ...growth,
          memory: bytesOf(memory),
          copies: uuids,
          ...optional,
        },
      }),
    ],
    untriedSteps:
      Object.keys(later).length === 0 ? [] : [orderStep({ what: "change_database", replicaset, ...later })],
    locks: locksOf(replicaset, name),
  });
}

function planChange(draft: Draft, database: Database, spec: DatabaseSpec): void {
  const { id: replicaset, name } = database;
  const path = ["databases", name];
  if (!database.isManaged)
    throw invalid(path, "this replica set was assembled by hand, so a manifest cannot describe it");
  const before = fieldsOf(draft.state, database);
  const desired = desiredOf(name, spec, before);
  requireUnchanged([...path, "engine"], before.engine, desired.engine);
  requireUnchanged([...path, "version"], before.version, desired.version);
  const node = database.replicas[0];
  const logins = planLogins(draft, { name, engine: before.engine, node }, spec.logins);
  // The plan shows the value that a default has now, unless the manifest only makes that value a choice.
  const shown = {
    ...before,
    ...(desired.replicas !== null &&
      desired.replicas !== database.replicaCount && { replicas: database.replicaCount }),
    ...(desired.durability === "safe" && { durability: database.durability }),
  };
  const fields = [...diff(shown, desired, masked), ...logins.fields];
  if (fields.length === 0) return;
  const differs = (field: keyof Fields): boolean => !isSame(before[field], desired[field]);
  const options = Object.keys({ ...before.options, ...desired.options })
    .filter((option) => !isSame(before.options[option], desired.options[option]))
    .map((option) => [option, desired.options[option] ?? null] as const);
  const change = {
    ...(differs("durability") && desired.durability !== null && { promise: desired.durability }),
    ...(differs("memory") && { memory: bytesOf(desired.memory) }),
    ...(differs("disk") && { disk: bytesOf(desired.disk) }),
    ...(differs("extensions") && { extensions: desired.extensions }),
    ...(differs("port") && desired.port !== null && { port: desired.port }),
    ...(differs("read_port") && { read_port: desired.read_port }),
    ...(differs("tls") && { tls: desired.tls ?? ("off" as const) }),
    ...(differs("sharding") && { sharding: desired.sharding ?? ("none" as const) }),
    ...(differs("weight") && desired.weight !== null && { weight: desired.weight }),
    ...(differs("backup_interval_h") && { backup_interval_h: desired.backup_interval_h }),
    ...(differs("options") && { options: Object.fromEntries(options) }),
    ...logins.change,
  };
  const count = desired.replicas ?? database.replicaCount;
  const uuids = Array.from({ length: count }, draft.options.newUuid);
  const steps = [
    ...(Object.keys(change).length === 0
      ? []
      : [orderStep({ what: "change_database", replicaset, ...change })]),
    ...(differs("replicas") ? [orderStep({ what: "scale_database", replicaset, count, uuids })] : []),
  ];
  draft.add({
    action: "change",
    kind: "database",
    name,
    fields,
    path,
    steps,
    locks: locksOf(replicaset, name),
  });
}

function requireDistinctPorts(listed: Readonly<Record<string, DatabaseSpec>>): void {
  const owners = new Map<number, string>();
  for (const [name, spec] of Object.entries(listed))
    for (const field of ["port", "read_port"] as const) {
      const port = spec[field];
      if (port === undefined) continue;
      if (owners.has(port))
        throw invalid(["databases", name, field], `${owners.get(port)} has this port too`);
      owners.set(port, name);
    }
}

function exportLogins({ openLogins, notes }: ExportContext, { name, replicas: [node] }: Database): Values {
  try {
    return node?.extraLogins === undefined ? {} : rolesOf(openLogins(node));
  } catch (error) {
    if (!isKind(error, "logins_unavailable")) throw error;
  }
  notes.push(`The further logins of ${name} are omitted.`);
  return {};
}

export const databasesSection: Section = {
  key: "databases",
  export(context) {
    const {
      view: { registry },
      showsSecrets,
      notes,
    } = context;
    const all = databases(registry);
    if (!all.every(isDescribable)) notes.push("Replica sets that were assembled by hand are omitted.");
    return sortedMap(
      all.filter(isDescribable).flatMap((database) => {
        const { id, name } = database;
        if (isShadowed(registry, database)) {
          notes.push(`The database ${id} is omitted, because a newer one is also named ${name}.`);
          return [];
        }
        const fields = fieldsOf(registry, database);
        const logins = exportLogins(context, database);
        return [[name, compact({ ...(showsSecrets ? fields : masked(fields)), logins })] as const];
      }),
    );
  },
  *apply(draft, { databases: listed = {} }) {
    requireDistinctPorts(listed);
    // Databases with fixed ports come first, so that no other is given one of those.
    const all = Object.entries(listed).toSorted(([, a], [, b]) => Number("port" in b) - Number("port" in a));
    for (const [name, spec] of all) {
      const database = databaseNamed(draft.state, name);
      yield database === undefined ? planCreation(draft, name, spec) : planChange(draft, database, spec);
    }
  },
  *prune(draft, { databases: listed = {} }) {
    const { state } = draft;
    const oldestFirst = allDatabases(state).toSorted((a, b) => (a.uid ?? 0) - (b.uid ?? 0));
    for (const { id, name, lastPrimary: node } of oldestFirst.filter(isDescribable)) {
      if (Object.hasOwn(listed, name)) continue;
      const users = usersOfDatabases(state).get(name);
      if (users !== undefined)
        throw invalid(["databases"], `cannot delete ${name}: it is used by ${formatNameList(users)}`);
      const backup = backupJobSpec(nodeLocationsOf(state).get(node)?.peer ?? "", node).ops.flatMap(
        (op) => op.steps,
      );
      // The UUID still finds the backup after another database has taken the name.
      draft.notes.push(
        `To get database ${name} back from its final backup, run \`muster databases create ${name} --from ${id}\`, or give it another name there.`,
      );
      yield draft.add({
        action: "delete",
        kind: "database",
        name,
        fields: [],
        path: ["databases"],
        steps: [...backup, orderStep({ what: "delete_database", replicaset: id })],
        locks: locksOf(id, name),
      });
    }
  },
};
