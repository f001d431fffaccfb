import { AppError } from "#shared/errors/app-error.ts";
import type { JobSpec } from "#shared/jobs/job-spec.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { DatabaseBackup } from "#shared/model/database-backups.ts";
import { ENGINES } from "#shared/model/engine-kinds.ts";
import { optionsThatVoidSafe } from "#shared/model/durability-options.ts";
import { DEFAULT_LOCALE } from "#shared/model/locales.ts";
import { splitStorage } from "#shared/model/storage-fields.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { isOwnBackup } from "#shared/registry/queries/backup-ids.ts";
import { whyNotRestorable } from "#shared/databases/backup-policy.ts";
import { majorityOf } from "#shared/databases/ha/write-quorum.ts";
import { isSavedPortPrivate } from "#shared/databases/settings-recorded-in-backups.ts";
import { databaseJobSpec } from "./plan-dispatch.ts";
import { usedPorts } from "./port-allocation.ts";
import type { SetSpec } from "./provision-replica-set.ts";
import { authenticationOf } from "#shared/registry/queries/usable-backups.ts";
import type { LogTarget } from "#shared/model/log-archive.ts";

/** A backup, a host that can read it, and how far to replay its log. */
type Backup = Omit<DatabaseBackup, "files"> & {
  readonly peer: MemberId;
  readonly target?: { readonly log?: LogTarget };
};

const MIB = 2 ** 20;
/** The memory limit, as a multiple of the data's size, where the recorded or default limit is too small. */
const HEADROOM = 1.5;
/** Engine options that require a replica count, with which a smaller set could never acknowledge a write. */
const COUNTS_REPLICAS = /^(?:min-(?:replicas|slaves)-to-write|replication_synchro_quorum)$/i;

/** Plans a database from a backup, with its settings as defaults. Throws `bad_request` if it does not fit. */
export function createFromBackup(state: Readonly<RegistryState>, request: SetSpec, backup: Backup): JobSpec {
  const { replicaset, name } = request;
  const { private_port: isChosen, ...spec } = request;
  requireSameLocale(request, backup);
  const former = formerPort(state, name, backup);
  const saved = former === null ? undefined : backup.settings;
  const isPrivate = isChosen === true && (saved === undefined || isSavedPortPrivate(saved));
  const set = {
    ...spec,
    ...(isPrivate && { private_port: true as const }),
    memory: memoryFor(request, backup),
    port: request.port ?? former,
  };
  const restore = {
    replicaset,
    backup: backup.id,
    from: backup.peer,
    ...authenticationOf(backup),
    ...backup.target,
  };
  return databaseJobSpec(
    { what: "create_database", set: { ...set, saved_cfg: optionsFor(request, backup) }, restore },
    name,
  );
}

function requireSameLocale({ engine, locale = DEFAULT_LOCALE }: SetSpec, { settings }: Backup): void {
  const { locale: saved = DEFAULT_LOCALE } = splitStorage(engine, settings?.options ?? {}).storage;
  if (locale !== saved)
    throw new AppError("bad_request", {
      field: "locale",
      rule: `must be the backup's, ${saved}; to change it, export the database and import the file`,
    });
}

/** Returns the memory limit in bytes for a database created from a backup, or null for the engine's default. */
function memoryFor({ engine, memory: requested }: SetSpec, backup: Backup): number | null {
  const memory = requested ?? backup.settings?.memory ?? null;
  const cfg = memory === null ? {} : { [ENGINES[engine].memory.option]: memory };
  const unfit = whyNotRestorable(backup, { engine, release: null, cfg });
  if (unfit === null) return memory;
  if (engine !== backup.engine || requested !== null)
    throw new AppError("bad_request", {
      field: "from",
      rule: `names a backup that cannot be restored to this database: ${unfit}`,
    });
  return Math.ceil((backup.memoryBytes * HEADROOM) / MIB) * MIB;
}

/** A deleted database that returns under its name gets its port back, if that is still free. */
function formerPort(state: Readonly<RegistryState>, name: string, backup: Backup): number | null {
  const port = backup.settings?.name === name && isOwnBackup(state, backup) ? backup.settings.port : null;
  return port === null || usedPorts(state).has(port) ? null : port;
}

/** Returns a backup's engine options, except those that conflict with the new set's durability mode or size. */
function optionsFor(
  { engine, promise: durability, copies: replicas }: SetSpec,
  { settings }: Backup,
): Record<string, unknown> {
  if (settings === undefined) return {};
  const unsafe =
    durability === "safe" ? optionsThatVoidSafe(engine, settings.options, majorityOf(replicas.length)) : [];
  const isCompatible = (name: string): boolean =>
    !unsafe.includes(name) && (replicas.length >= settings.copies || !COUNTS_REPLICAS.test(name));
  return Object.fromEntries(Object.entries(settings.options).filter(([name]) => isCompatible(name)));
}
