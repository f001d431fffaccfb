import { Type, type Static } from "typebox";

import { lazyValidator, type LazyValidator } from "#shared/lib/lazy-validator.ts";
import { byText, canonicalJson } from "#shared/lib/canonical-json.ts";
import { runToCompletion, sortedInSteps, type Steps } from "#shared/lib/time-slicing.ts";
import { epochMs } from "#shared/lib/time.ts";
import { fromDifference, toDifference } from "./config-version-differences.ts";
import { emptyState } from "./empty-state.ts";
import { everyRecord, rehashRecords, stateHash } from "./state-hash.ts";
import { invariantViolationsInSteps } from "./invariants.ts";
import { SUPPORTED_LEVEL } from "./rules-level.ts";
import { ClusterInfo } from "#shared/registry/records/cluster.ts";
import type { ConfigVersion } from "#shared/registry/records/database-config.ts";
import { Timestamp, Count, Id } from "#shared/registry/records/shared-field-schemas.ts";
import { Weights } from "#shared/registry/records/zone.ts";
import { versionKey, type CommandResult, type RegistryState } from "./state.ts";
import {
  COLLECTIONS,
  hasNumericKeys,
  recordsOf,
  TOPICS,
  type AnyKey,
  type AnyRecord,
  type Collection,
  type TableName,
  type Topic,
} from "./tables.ts";
import { isRecord } from "#shared/lib/json.ts";
import { frozenRules } from "#shared/registry/frozen/frozen-rules.ts";

// A snapshot is one JSON object with each scalar and record on its own line. It can thus be written and read
// incrementally at any size, and any version can read its format number.

const FORMAT = 4;

/** A command result stored in a snapshot; an error's details (`facts`) are not validated. */
const Result = Type.Unsafe<CommandResult>(
  Type.Union([
    Type.Object({
      ok: Type.Literal(true),
      value: Type.Record(Type.String(), Type.Union([Type.Number(), Type.String()])),
    }),
    Type.Object({
      ok: Type.Literal(false),
      refusal: Type.Object({ kind: Id, facts: Type.Record(Type.String(), Type.Unknown()) }),
    }),
  ]),
);

/** Snapshot schema, excluding the collections of tables.ts and their counters. */
const Snapshot = Type.Object({
  format: Type.Literal(FORMAT),
  level: Type.Literal(SUPPORTED_LEVEL),
  index: Count,
  term: Count,
  at: Timestamp,
  elapsedMs: Count,
  cluster: Type.Union([ClusterInfo, Type.Null()]),
  weights: Weights,
  tombstones: Type.Array(Type.Object({ peer: Id, index: Count })),
  sessions: Type.Array(
    Type.Object({
      peer: Id,
      session: Count,
      ack: Count,
      results: Type.Array(Type.Object({ seq: Count, index: Count, result: Result })),
    }),
  ),
  /** Idempotency keys, oldest first; the order is part of the state. */
  keys: Type.Array(
    Type.Object({ key: Id, digest: Type.String(), index: Count, elapsedMs: Count, result: Result }),
  ),
  /** Record versions as `[topic/id, index]`. */
  versions: Type.Array(Type.Tuple([Id, Count])),
  /** The hash chain over command results, and the hash of the whole state. */
  chain: Type.String({ maxLength: 16 }),
  hash: Type.String({ maxLength: 16 }),
  topicVersions: Type.Record(Type.String(), Count),
});
type Snapshot = Static<typeof Snapshot>;

const HEAD = lazyValidator(Type.Omit(Snapshot, ["versions"]));
const RECORD_VALIDATORS = new Map<TableName, LazyValidator>();

/** Serializes the state as versioned text; equal states give equal text. Contains password verifiers and logins. */
export function encodeState(state: Readonly<RegistryState>): string {
  const chunks: string[] = [];
  runToCompletion(encodeInSteps(state, (chunk) => chunks.push(chunk)));
  return chunks.join("");
}

/**
 * Serializes the state incrementally, passing chunks to `write` in order. Captures the state at call time, unaffected
 * by entries applied later.
 */
export function encodeInSteps(
  state: Readonly<RegistryState>,
  write: (chunk: string) => void,
): Steps<undefined> {
  const { level, index, term, at, elapsedMs, cluster, weights, fingerprint, keys } = state;
  if (level < SUPPORTED_LEVEL) return frozenRules().encodeInSteps(state, write);
  const counters = COLLECTIONS.flatMap(({ counter }) =>
    counter === null ? [] : [[counter, state[counter]]],
  );
  const head = {
    format: FORMAT,
    level,
    index,
    term,
    at,
    elapsedMs,
    cluster,
    weights,
    ...(Object.fromEntries(counters) as object),
    topicVersions: Object.fromEntries(TOPICS.map((topic) => [topic, state.topicVersions[topic]])),
    chain: fingerprint.chain,
  };
  // Records are immutable, so a shallow copy is a consistent capture.
  const records = COLLECTIONS.map((collection) => ({
    collection,
    records: [...recordsOf(state, collection.name).values()],
  }));
  // Copying into two arrays is ten times faster than copying a `Map`.
  const versions = { keys: [...state.versions.keys()], values: [...state.versions.values()] };
  const tombstones = [...state.tombstones].map(([peer, removedAt]) => ({ peer, index: removedAt }));
  const sessions = [...state.sessions].map(([peer, { session, ack, results }]) => ({
    peer,
    session,
    ack,
    results: [...results],
  }));
  const captured = {
    head,
    records,
    versions,
    tombstones,
    sessions,
    keys: [...keys],
    hash: stateHash(state),
  };
  return writeCaptured(captured, write);
}

interface CapturedState {
  readonly head: object;
  readonly records: readonly { readonly collection: Collection; readonly records: readonly AnyRecord[] }[];
  readonly versions: { readonly keys: readonly string[]; readonly values: readonly number[] };
  readonly tombstones: readonly { readonly peer: string; readonly index: number }[];
  readonly sessions: readonly {
    readonly peer: string;
    readonly results: readonly (readonly [seq: number, given: object])[];
  }[];
  readonly keys: readonly (readonly [key: string, record: object])[];
  readonly hash: string;
}

function* writeCaptured(captured: CapturedState, write: (chunk: string) => void): Steps<undefined> {
  const versions = new Map<string, number>();
  for (const [i, key] of captured.versions.keys.entries()) {
    versions.set(key, captured.versions.values[i] ?? 0);
    if (i % LINES_PER_STEP === 0) yield;
  }
  const versionLines: string[] = [];
  const noteVersion = (topic: Topic, id: string): void => {
    const key = versionKey(topic, id);
    const version = versions.get(key);
    if (version !== undefined) versionLines.push(`[${JSON.stringify(key)},${version}]`);
  };
  write(
    `{\n${Object.entries(captured.head)
      .map(([name, value]) => `"${name}":${canonicalJson(value)},\n`)
      .join("")}`,
  );
  noteVersion("cluster", "");
  noteVersion("weights", "");
  for (const { collection, records } of captured.records) {
    const { name, table } = collection;
    const keyOf = (record: AnyRecord): AnyKey => record[table.key] as AnyKey;
    const order = hasNumericKeys(name)
      ? (a: AnyRecord, b: AnyRecord) => Number(keyOf(a)) - Number(keyOf(b))
      : (a: AnyRecord, b: AnyRecord) => byText(String(keyOf(a)), String(keyOf(b)));
    const inOrder = yield* sortedInSteps(records, order);
    if (name === "configVersions") {
      const all = inOrder as readonly ConfigVersion[];
      yield* writeList(
        name,
        [...all.entries()],
        ([i, one]) => canonicalJson(toDifference(one, all[i - 1])),
        write,
      );
    } else yield* writeList(name, inOrder, canonicalJson, write);
    for (const [i, record] of inOrder.entries()) {
      noteVersion(name, String(keyOf(record)));
      if (i % LINES_PER_STEP === 0) yield;
    }
  }
  yield* writeList("versions", versionLines, (line) => line, write);
  const tombstones = yield* sortedInSteps(captured.tombstones, (a, b) => byText(a.peer, b.peer));
  yield* writeList("tombstones", tombstones, canonicalJson, write);
  const sessions = captured.sessions.toSorted((a, b) => byText(a.peer, b.peer));
  yield* writeList(
    "sessions",
    sessions,
    ({ results, ...session }) => {
      const given = results.toSorted(([a], [b]) => a - b).map(([seq, one]) => ({ seq, ...one }));
      return canonicalJson({ ...session, results: given });
    },
    write,
  );
  yield* writeList("keys", captured.keys, ([key, record]) => canonicalJson({ key, ...record }), write);
  write(`"hash":${JSON.stringify(captured.hash)}\n}`);
  return undefined;
}

const LINES_PER_STEP = 64;

function* writeList<T>(
  name: string,
  items: readonly T[],
  text: (item: T) => string,
  write: (chunk: string) => void,
): Steps<undefined> {
  let lines: string[] = [];
  write(`"${name}":[`);
  for (const [i, item] of items.entries()) {
    lines.push(i === 0 ? "\n" : ",\n", text(item));
    if (lines.length < 2 * LINES_PER_STEP) continue;
    write(lines.join(""));
    lines = [];
    yield;
  }
  write(`${lines.join("")}\n],\n`);
  return undefined;
}

/** Parses a registry snapshot from `encodeState`. Throws if it is corrupt, or `SnapshotTooNewError`. */
export function decodeState(text: string): RegistryState {
  return runToCompletion(decodeInSteps(text));
}

export function* decodeInSteps(text: string): Steps<RegistryState> {
  const value = yield* parseJson(text);
  if (levelOf(value) < SUPPORTED_LEVEL) {
    // The frozen rules lack the tables that were added since.
    const [empty, frozen] = [emptyState(), yield* frozenRules().decodeInSteps(text)];
    return { ...empty, ...frozen, topicVersions: { ...empty.topicVersions, ...frozen.topicVersions } };
  }
  const snapshot = value as Record<string, unknown>;
  const { versions, ...head } = snapshot;
  if (!HEAD.Check(head)) throw corruptionError(HEAD, head, "");
  const state = stateOf(head);
  for (const collection of COLLECTIONS) yield* readCollection(state, collection, snapshot);
  yield* readVersions(state, versions);
  let hashed = 0;
  for (const touched of everyRecord(state)) {
    rehashRecords(state, [touched]);
    hashed += 1;
    if (hashed % LINES_PER_STEP === 0) yield;
  }
  const [violation] = yield* invariantViolationsInSteps(state);
  if (violation !== undefined) throw damaged(violation);
  if (head["hash"] !== stateHash(state)) throw damaged("its content does not match its hash");
  return state;
}

/** Thrown for an intact snapshot that requires a newer muster version. */
export class SnapshotTooNewError extends Error {
  override readonly name = "SnapshotTooNewError";
}

/** Returns a snapshot's rules level, and throws if this version lacks it. Earlier formats have only level 1. */
function levelOf(snapshot: unknown): number {
  const { format, level } = isRecord(snapshot) ? snapshot : {};
  if (typeof format === "number" && format > FORMAT) {
    throw new SnapshotTooNewError(
      `the snapshot has format ${format}, this version reads ${FORMAT}; upgrade this agent`,
    );
  }
  if (format !== FORMAT) return 1;
  if (typeof level !== "number") throw damaged("it has no level");
  if (level > SUPPORTED_LEVEL) {
    throw new SnapshotTooNewError(
      `the cluster is at level ${level}, this version knows ${SUPPORTED_LEVEL}; upgrade this agent`,
    );
  }
  return level;
}

/** Restores the registry state from a snapshot, except collections and record versions. */
function stateOf(head: Omit<Snapshot, "versions">): RegistryState {
  const { level, index, term, at, elapsedMs, cluster, weights, chain } = head;
  const state = emptyState();
  Object.assign(state, { level, index, term, at: epochMs(at), elapsedMs, cluster, weights });
  Object.assign(state.topicVersions, head.topicVersions);
  state.fingerprint.chain = chain;
  fill(state.tombstones, head.tombstones, "tombstones", (one) => [one.peer, one.index]);
  fill(state.sessions, head.sessions, "sessions", ({ peer, session, ack, results }) => {
    const given = new Map<number, { index: number; result: CommandResult }>();
    fill(given, results, "results", ({ seq, ...one }) => [seq, one]);
    return [peer, { session, ack, results: given }];
  });
  fill(state.keys, head.keys, "keys", ({ key, ...record }) => [key, record]);
  return state;
}

function* readCollection(
  state: RegistryState,
  { name, table, counter }: Collection,
  snapshot: Readonly<Record<string, unknown>>,
): Steps<undefined> {
  if (counter !== null) {
    const next = snapshot[counter];
    if (!Number.isSafeInteger(next)) throw damaged(`/${counter} must be integer`);
    state[counter] = Number(next);
  }
  const records = snapshot[name];
  if (!Array.isArray(records)) throw damaged(`/${name} must be array`);
  const validator = RECORD_VALIDATORS.get(name) ?? lazyValidator(table.record);
  RECORD_VALIDATORS.set(name, validator);
  const into = recordsOf(state, name);
  let record: unknown;
  for (const [i, stored] of records.entries()) {
    record = name === "configVersions" ? fromDifference(stored, record as ConfigVersion | undefined) : stored;
    if (!validator.Check(record)) throw corruptionError(validator, record, `/${name}/${i}`);
    into.set((record as AnyRecord)[table.key] as AnyKey, record as AnyRecord);
    if (i % LINES_PER_STEP === 0) yield;
  }
  if (into.size !== records.length) throw damaged(`two ${name} have the same key`);
  return undefined;
}

function* readVersions(state: RegistryState, versions: unknown): Steps<undefined> {
  const isPair = (one: unknown): one is [string, number] =>
    Array.isArray(one) && typeof one[0] === "string" && Number.isSafeInteger(one[1]);
  if (!Array.isArray(versions)) throw damaged("/versions must be array");
  for (const [i, pair] of versions.entries()) {
    if (!isPair(pair)) throw damaged(`/versions/${i} is not a valid version`);
    state.versions.set(pair[0], pair[1]);
    if (i % LINES_PER_STEP === 0) yield;
  }
  if (state.versions.size !== versions.length) throw damaged("two versions have the same key");
  return undefined;
}

/** Parses a snapshot's JSON, incrementally if it has the line-per-record layout. */
function* parseJson(text: string): Steps<unknown> {
  try {
    return text.startsWith('{\n"format":') ? yield* parseByLine(text) : (JSON.parse(text) as unknown);
  } catch {
    throw damaged("it is not valid JSON");
  }
}

function* parseByLine(text: string): Steps<unknown> {
  const value: Record<string, unknown> = {};
  let items: unknown[] | null = null;
  let lines = 0;
  for (let from = 2; from < text.length;) {
    const newline = text.indexOf("\n", from);
    const end = newline === -1 ? text.length : newline;
    const comma = text.charCodeAt(end - 1) === COMMA;
    const line = text.slice(from, comma ? end - 1 : end);
    from = end + 1;
    lines += 1;
    if (lines % LINES_PER_STEP === 0) yield;
    if (items !== null) {
      if (line === "]") items = null;
      else items.push(JSON.parse(line));
    } else if (line.endsWith(":[")) {
      items = [];
      value[JSON.parse(line.slice(0, -2)) as string] = items;
    } else if (line === "}") {
      if (from < text.length) throw new Error("it has trailing data");
      return value;
    } else {
      Object.assign(value, JSON.parse(`{${line}}`));
    }
  }
  throw new Error("it is truncated");
}

const COMMA = ",".charCodeAt(0);

function damaged(reason: string): Error {
  return new Error(`the snapshot is damaged: ${reason}`);
}

function corruptionError(validator: LazyValidator, value: unknown, root: string): Error {
  const error = validator.Errors(value)[0];
  const where = `${root}${error?.instancePath ?? ""}`;
  return damaged(`${where === "" ? "its root" : where} ${error?.message ?? "is not valid"}`);
}

function fill<I, K, V>(into: Map<K, V>, items: readonly I[], what: string, pair: (item: I) => [K, V]): void {
  for (const item of items) into.set(...pair(item));
  if (into.size !== items.length) throw damaged(`two ${what} have the same key`);
}
