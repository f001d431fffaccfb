import { Count, Peer, Uuid } from "#shared/registry/records/fields.ts";
import { INSTANCE_KINDS } from "#shared/model/instances.ts";
import { done, refuse } from "#shared/registry/reducers/outcome.ts";
import { ruleSince } from "#shared/registry/reducers/rule.ts";
import { missing, outdated, owned, put, unmoved, whyNotOn } from "./instance.ts";

// An instance moves while it runs. Its host stays the same until the other one says that it has all; that one entry is the only point of no return. A migration is
// known by the index at which it began, and whichever of its two ends the log has first counts.

const Of = { uuid: Uuid, migration: Count };

/** From now on it counts for both hosts, and the other one may await it. */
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

/** Said by the other host: it has all of it, which stands still on both. */
const migrated = ruleSince(3, Of, (state, { uuid, migration: index }, moment) => {
  const known = state.instances.get(uuid);
  if (known?.migration?.index !== index || !state.members.has(known.migration.to)) return outdated(uuid);
  if (known.replica?.state === "behind") return outdated(uuid);
  const there = { ...owned(known, known.migration.to, moment), former: known.host, cameBy: index };
  // It goes on there at once, and the one before is brought up to date afterwards.
  const replica = there.replica && { replica: { ...there.replica, state: "behind" as const } };
  return done([put(state, { ...unmoved(known), ...there, ...replica }, moment)]);
});

/** Said by its host, or by the leader: it stays where it is, and goes on there. */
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
