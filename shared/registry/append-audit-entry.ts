import type { Command } from "./command-catalog.ts";
import type { Envelope } from "./command-envelope.ts";
import { rehashRecords } from "./state-hash.ts";
import { AUDIT_ENTRIES_MAX, AUDIT_EVENT_ENTRIES_MAX } from "./limits.ts";
import {
  AUDIT_EVENTS,
  AUDIT_NAME_CHARS_MAX,
  AUDIT_OBJECTS_MAX,
  type AuditEntry,
} from "#shared/registry/records/audit.ts";
import type { Touched } from "#shared/registry/reducers/result-types.ts";
import type { RegistryState } from "./state.ts";
import { recordAt } from "./tables.ts";

/** Parameters that name the target of a job operation. */
const SUBJECT_PARAMS = ["instance_name", "network_name", "group_name", "node_name", "of", "name"];

/**
 * Adds an audit entry for an event or a client's state-changing command, within the same log entry, and evicts one if
 * over quota. Audit entries are part of the state hash, but are unversioned and do not notify watchers.
 */
export function audit(
  state: RegistryState,
  { by, origin, via }: Envelope,
  command: Command,
  touched: readonly Touched[],
): void {
  const isFromClient = via !== undefined || command.type === "member.add";
  const isEvent = command.type === "audit.record";
  if (!isFromClient || (touched.length === 0 && !isEvent)) return;
  const { action, objects } = isEvent ? command : describeChange(state, command, touched);
  const id = state.nextAuditId;
  state.nextAuditId += 1;
  const quota = charge(quotasOf(state.audit), { action, by, id });
  // Keep the keys sorted: `canonicalJson` then hashes and saves the entry at a third of the cost.
  state.audit.set(id, {
    action,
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
  const auditChanges: Touched[] = [{ topic: "audit", op: "set", id: String(id) }];
  if (quota.free < 0) {
    quota.free += 1;
    const evicted = takeOldestOfBusiest(quota.byUser);
    state.audit.delete(evicted);
    auditChanges.push({ topic: "audit", op: "delete", id: String(evicted) });
  }
  rehashRecords(state, auditChanges);
}

function describeChange(state: RegistryState, command: Command, touched: readonly Touched[]) {
  const op = command.type === "job.submit" ? command.ops[0] : undefined;
  const subject = SUBJECT_PARAMS.map((key) => op?.params[key]).find((value) => typeof value === "string");
  const objects = new Set(subject === undefined ? [] : [subject.slice(0, AUDIT_NAME_CHARS_MAX)]);
  for (const one of touched) {
    if (objects.size === AUDIT_OBJECTS_MAX) break;
    // The record of a removed image version only repeats the change of the image.
    if (one.topic !== "removedImages") objects.add(nameOf(state, one).slice(0, AUDIT_NAME_CHARS_MAX));
  }
  return { action: op?.name ?? command.type, objects };
}

/** IDs of each user's audit entries, oldest first. */
type IdsByUser = Map<string, number[]>;
/** An audit retention quota. Changes share one; each event kind has its own, so a flood evicts nothing else. */
interface Quota {
  free: number;
  readonly byUser: IdsByUser;
}
/** Cache of audit retention quotas, derived from the audit entries, which only `audit` modifies. */
const QUOTA_CACHE = new WeakMap<RegistryState["audit"], Map<string, Quota>>();

export function isAuditEvent(action: string): boolean {
  return (AUDIT_EVENTS as readonly string[]).includes(action);
}

function quotasOf(entries: RegistryState["audit"]): Map<string, Quota> {
  const cached = QUOTA_CACHE.get(entries);
  if (cached !== undefined) return cached;
  const quotas = new Map<string, Quota>();
  for (const entry of [...entries.values()].toSorted((a, b) => a.id - b.id)) charge(quotas, entry);
  QUOTA_CACHE.set(entries, quotas);
  return quotas;
}

function charge(
  quotas: Map<string, Quota>,
  { action, by, id }: Pick<AuditEntry, "action" | "by" | "id">,
): Quota {
  const [name, free] = isAuditEvent(action) ? [action, AUDIT_EVENT_ENTRIES_MAX] : ["", AUDIT_ENTRIES_MAX];
  const quota: Quota = quotas.get(name) ?? { free, byUser: new Map() };
  quotas.set(name, quota);
  quota.free -= 1;
  if (quota.byUser.get(by)?.push(id) === undefined) quota.byUser.set(by, [id]);
  return quota;
}

/**
 * Evicts the oldest audit entry of the user with the most, so a busy user cannot displace others' entries. Ties go to
 * the oldest entry.
 */
function takeOldestOfBusiest(byUser: IdsByUser): number {
  let busiest = { by: "", count: 0, oldest: 0 };
  for (const [by, ids] of byUser) {
    const [count, oldest] = [ids.length, ids[0] ?? 0];
    if (count > busiest.count || (count === busiest.count && oldest < busiest.oldest))
      busiest = { by, count, oldest };
  }
  byUser.get(busiest.by)?.shift();
  if (busiest.count === 1) byUser.delete(busiest.by);
  return busiest.oldest;
}

/** Identifies a record by name, or by ID if it is unnamed or deleted. */
function nameOf(state: Readonly<RegistryState>, { topic, id }: Touched): string {
  if (topic === "cluster" || topic === "weights") return topic;
  const name = recordAt(state, topic, id)?.["name"];
  return `${topic}/${typeof name === "string" ? name : id}`;
}

/** Returns an audit entry's log fields. The logger batches only flat fields and would mask one named `token`. */
export function journalFields(entry: Pick<AuditEntry, "by" | "via" | "action" | "objects">) {
  const { by, via, action, objects } = entry;
  return {
    user: by,
    action,
    objects: objects.join(" "),
    api: via?.api,
    call: via?.request,
    token_id: via?.token,
  };
}
