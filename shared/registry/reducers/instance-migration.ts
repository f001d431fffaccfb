import { Count, Peer, Uuid } from "#shared/registry/records/shared-field-schemas.ts";
import { INSTANCE_KINDS } from "#shared/model/instance-reports.ts";
import { refuse } from "./result-types.ts";
import { rule } from "./define-command.ts";
import {
  instanceNotFound,
  staleInstance,
  hostAssignment,
  putInstance,
  withoutMigration,
  checkCanMoveTo,
} from "./instance.ts";

// Live migration of instances. The host changes only when the target reports that it has the full state; that log entry
// is the single point of no return. A migration is identified by its starting index. Of completion and abort, the first
// in the log wins.

const MigrationRef = { uuid: Uuid, migration: Count };

/** Starts a live migration. The instance now counts against both hosts, and the target may prepare to receive it. */
const migrate = rule({ uuid: Uuid, to: Peer }, (state, { uuid, to }, entry) => {
  const existing = state.instances.get(uuid);
  if (existing === undefined) return instanceNotFound(uuid);
  const { name, kind, wanted: desired, host, source, migration } = existing;
  const refused = (reason: string) => refuse("change_refused", { what: `migrate ${name}`, reason });
  if (!INSTANCE_KINDS[kind].isVm) return refused("only virtual machines support live migration");
  if (desired !== "up" || host === null || source !== null) return refused("the instance is not running");
  if (migration !== undefined) return refused("it is being migrated");
  if (host === to) return refused("the instance is already on that host");
  const migrating = { ...existing, migration: { to, index: entry.index } };
  return checkCanMoveTo(state, existing, to) ?? putInstance(state, migrating, entry);
});

/** Completes a live migration. Sent by the target once it has all state and the VM is paused on both hosts. */
const migrated = rule(MigrationRef, (state, { uuid, migration: index }, entry) => {
  const existing = state.instances.get(uuid);
  if (existing?.migration?.index !== index || !state.members.has(existing.migration.to))
    return staleInstance(uuid);
  if (existing.replica?.state === "behind" || existing.unfencedAt !== undefined) return staleInstance(uuid);
  const moved = {
    ...hostAssignment(existing, existing.migration.to, entry),
    former: existing.host,
    cameBy: index,
  };
  // The VM resumes on the target immediately; the source's disks are resynced afterwards.
  const replica = moved.replica && { replica: { ...moved.replica, state: "behind" as const } };
  return putInstance(state, { ...withoutMigration(existing), ...moved, ...replica }, entry);
});

/** Submitted by the source host or the leader to abort a migration; the VM continues on the source. */
const abortMigration = rule(MigrationRef, (state, { uuid, migration: index }, entry) => {
  const existing = state.instances.get(uuid);
  if (existing?.migration?.index !== index) return staleInstance(uuid);
  const { migration: _over, ...staying } = existing;
  return putInstance(state, staying, entry);
});

export const instanceMigrationRules = {
  "instance.migrate": migrate,
  "instance.migrated": migrated,
  "instance.stays": abortMigration,
};
