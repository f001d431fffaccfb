import { Count, Peer, Uuid } from "#shared/registry/records/fields.ts";
import { INSTANCE_KINDS } from "#shared/model/instances.ts";
import { done, refuse } from "#shared/registry/reducers/outcome.ts";
import { ruleSince } from "#shared/registry/reducers/rule.ts";
import { missing, outdated, owned, put, unmoved, whyNotOn } from "./instance.ts";

// Live migration of instances. The host changes only when the target reports that it has the full state; that log entry
// is the single point of no return. A migration is identified by its starting index. Of completion and abort, the first
// in the log wins.

const Of = { uuid: Uuid, migration: Count };

/** Starts a live migration. The instance now counts against both hosts, and the target may prepare to receive it. */
const migrate = ruleSince(3, { uuid: Uuid, to: Peer }, (state, { uuid, to }, moment) => {
  const known = state.instances.get(uuid);
  if (known === undefined) return missing(uuid);
  const { name, kind, wanted, host, source, migration } = known;
  const refused = (reason: string) => refuse("change_refused", { what: `migrate ${name}`, reason });
  if (!INSTANCE_KINDS[kind].isMachine) return refused("only virtual machines move while they run");
  if (wanted !== "up" || host === null || source !== null) return refused("it does not run");
  if (migration !== undefined) return refused("it is being migrated");
  if (host === to) return refused("it is there already");
  const begun = { ...known, migration: { to, index: moment.index } };
  return whyNotOn(state, known, to) ?? done([put(state, begun, moment)]);
});

/** Submitted by the target host once it has the full state and the VM is paused on both hosts. */
const migrated = ruleSince(3, Of, (state, { uuid, migration: index }, moment) => {
  const known = state.instances.get(uuid);
  if (known?.migration?.index !== index || !state.members.has(known.migration.to)) return outdated(uuid);
  if (known.replica?.state === "behind") return outdated(uuid);
  const there = { ...owned(known, known.migration.to, moment), former: known.host, cameBy: index };
  // The VM resumes on the target immediately; the source's disks are resynced afterwards.
  const replica = there.replica && { replica: { ...there.replica, state: "behind" as const } };
  return done([put(state, { ...unmoved(known), ...there, ...replica }, moment)]);
});

/** Submitted by the source host or the leader to abort a migration; the VM continues on the source. */
const stays = ruleSince(3, Of, (state, { uuid, migration: index }, moment) => {
  const known = state.instances.get(uuid);
  if (known?.migration?.index !== index) return outdated(uuid);
  const { migration: _over, ...staying } = known;
  return done([put(state, staying, moment)]);
});

export const instanceMigrationRules = {
  "instance.migrate": migrate,
  "instance.migrated": migrated,
  "instance.stays": stays,
};
