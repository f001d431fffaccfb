import type { Command } from "#shared/registry/commands.ts";
import type { Envelope } from "#shared/registry/envelope.ts";
import { remark } from "#shared/registry/fingerprint.ts";
import { AUDIT_ENTRIES_MAX } from "#shared/registry/limits.ts";
import { AUDIT_SINCE } from "#shared/registry/records/audit.ts";
import type { Touched } from "#shared/registry/reducers/outcome.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { isNumbered, recordsOf } from "#shared/registry/tables.ts";

const OBJECTS_MAX = 4;
const NAME_CHARS_MAX = 80;
/** Parameters by which the operations of jobs name what they are about. */
const SUBJECTS = ["instance_name", "network_name", "group_name", "node_name", "of", "name"];

/**
 * Notes a command of a caller that has just changed something, in the same entry of the log, and forgets one if there are too many. Notes are part of the
 * state's hash. They have no versions and are no changes, so nobody is woken by one.
 */
export function audit(
  state: RegistryState,
  { by, origin, via }: Envelope,
  command: Command,
  touched: readonly Touched[],
): void {
  const isOfCaller = via !== undefined || command.type === "member.add";
  if (!isOfCaller || state.level < AUDIT_SINCE || touched.length === 0) return;
  const op = command.type === "job.submit" ? command.ops[0] : undefined;
  const subject = SUBJECTS.map((key) => op?.params[key]).find((value) => typeof value === "string");
  const objects = new Set(subject === undefined ? [] : [subject.slice(0, NAME_CHARS_MAX)]);
  for (const one of touched) {
    if (objects.size === OBJECTS_MAX) break;
    objects.add(nameOf(state, one).slice(0, NAME_CHARS_MAX));
  }
  const id = state.nextAuditId;
  state.nextAuditId += 1;
  const byUser = idsByUser(state.audit);
  // Keys in order: so it is hashed and saved at a third of the cost (canonicalJson).
  state.audit.set(id, {
    action: op?.name ?? command.type,
    at: state.at,
    by,
    host: state.members.get(origin)?.name ?? origin,
    id,
    objects: [...objects],
    via:
      via === undefined
        ? null
        : { api: via.api, request: via.request, ...(via.token !== undefined && { token: via.token }) },
  });
  if (byUser.get(by)?.push(id) === undefined) byUser.set(by, [id]);
  const noted: Touched[] = [{ topic: "audit", op: "set", id: String(id) }];
  if (state.audit.size > AUDIT_ENTRIES_MAX) {
    const forgotten = takeOldestOfBusiest(byUser);
    state.audit.delete(forgotten);
    noted.push({ topic: "audit", op: "delete", id: String(forgotten) });
  }
  remark(state, noted);
}

/** The ids of each user's notes, the oldest first. */
type IdsByUser = Map<string, number[]>;
/** Follows from the notes, which nothing but `audit` changes. */
const INDEXES = new WeakMap<RegistryState["audit"], IdsByUser>();

function idsByUser(notes: RegistryState["audit"]): IdsByUser {
  const known = INDEXES.get(notes);
  if (known !== undefined) return known;
  const groups = Map.groupBy(
    [...notes.values()].toSorted((a, b) => a.id - b.id),
    ({ by }) => by,
  );
  const made = new Map([...groups].map(([by, own]) => [by, own.map(({ id }) => id)]));
  INDEXES.set(notes, made);
  return made;
}

/** So a user who writes much pushes out their own notes, and not those of the others. Of users with as many, the oldest note goes. */
function takeOldestOfBusiest(byUser: IdsByUser): number {
  let most = { by: "", count: 0, oldest: 0 };
  for (const [by, ids] of byUser) {
    const [count, oldest] = [ids.length, ids[0] ?? 0];
    if (count > most.count || (count === most.count && oldest < most.oldest)) most = { by, count, oldest };
  }
  byUser.get(most.by)?.shift();
  if (most.count === 1) byUser.delete(most.by);
  return most.oldest;
}

/** By its name, while it is there and has one. */
function nameOf(state: Readonly<RegistryState>, { topic, id }: Touched): string {
  if (topic === "cluster" || topic === "weights") return topic;
  const name = recordsOf(state, topic).get(isNumbered(topic) ? Number(id) : id)?.["name"];
  return `${topic}/${typeof name === "string" ? name : id}`;
}
