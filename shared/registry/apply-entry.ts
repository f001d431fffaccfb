import { assert } from "#shared/lib/assert.ts";
import { epochMs } from "#shared/lib/time.ts";
import { audit } from "./append-audit-entry.ts";
import type { Command } from "./command-catalog.ts";
import { decodeCommand, initialLevelOf, type Decoded } from "./decode-command.ts";
import type { Envelope } from "./command-envelope.ts";
import { extendResultChain, rehashRecords } from "./state-hash.ts";
import { digestOfRequest, lookupIdempotencyKey, storeIdempotencyKey, scopedKey } from "./idempotency-keys.ts";
import { LOG_TIME_JUMP_MS_MAX } from "./limits.ts";
import { refuse } from "#shared/registry/reducers/result-types.ts";
import type { Rule } from "#shared/registry/reducers/define-command.ts";
import { checkWritePermission } from "./permissions.ts";
import { checkSession } from "./command-deduplication.ts";
import type { Change, CommandResult, RegistryState } from "./state.ts";
import { updateChangedAt, versionOf, updateRecordVersions } from "./record-versions.ts";
import type { Applied, LogEntry } from "./log-entry.ts";
import { SUPPORTED_LEVEL } from "./rules-level.ts";
import { frozenRules } from "#shared/registry/frozen/frozen-rules.ts";
import { isRecord } from "#shared/lib/json.ts";

/**
 * Applies the next committed entry in place. Deterministic: the same entries give every agent the same state and
 * results. Throws only if the caller skips an entry.
 */
export function applyEntry(state: RegistryState, entry: LogEntry): Applied {
  assert(entry.index === state.index + 1, "entries are applied one by one, in order");
  if (state.cluster === null) state.level = initialLevelOf(entry) ?? state.level;
  if (state.level < SUPPORTED_LEVEL) {
    const frozen = frozenRules().applyEntry(state, entry);
    if (!isRaiseBeyond(frozen)) return frozen;
  }
  const applied = decodeAndApply(state, entry);
  if (applied.halted === null) extendResultChain(state, applied.result);
  return applied;
}

/** The frozen rules halt at the raise to a level that they lack, and leave the state as it was. */
function isRaiseBeyond({ halted, envelope }: Applied): boolean {
  return halted !== null && isRecord(envelope?.command) && envelope.command["type"] === "level.raise";
}

function decodeAndApply(state: RegistryState, entry: LogEntry): Applied {
  if (entry.kind !== "command") {
    advance(state, entry);
    return { ...NO_EFFECT, effectIndex: entry.index };
  }
  const decoded = decodeCommand(entry.data);
  if (decoded.kind === "unknown") {
    const halted = `entry ${entry.index} is ${decoded.name}, which this version does not know; upgrade this agent`;
    return { ...NO_EFFECT, envelope: decoded.envelope, effectIndex: state.index, halted };
  }
  advance(state, entry);
  if (decoded.kind === "bad_envelope") {
    return { ...NO_EFFECT, result: refuse("bad_request", decoded.bad), effectIndex: entry.index };
  }
  const { envelope } = decoded;
  const passedMs = Math.max(0, envelope.at - state.at);
  state.at = epochMs(state.at + passedMs);
  state.elapsedMs += Math.min(passedMs, LOG_TIME_JUMP_MS_MAX);
  const base = { ...NO_EFFECT, envelope, effectIndex: entry.index };

  const check = checkSession(state, envelope);
  if (check.kind === "expired") return { ...base, result: refuse("request_expired", {}) };
  if (check.kind === "repeated") {
    const { index, result } = check.response;
    return { ...base, result, effectIndex: index, repeated: true };
  }

  const effect: Effect =
    decoded.kind === "bad_command"
      ? { result: refuse("bad_request", decoded.bad) }
      : runIfAuthorized(state, decoded);
  const applied = { ...base, ...effect };
  check.session.results.set(envelope.seq, { index: applied.effectIndex, result: effect.result });
  return applied;
}

type Effect = { readonly result: CommandResult } & Partial<
  Pick<Applied, "changes" | "repeated" | "effectIndex">
>;

const NO_EFFECT = { envelope: null, result: null, changes: [], repeated: false, halted: null } as const;

function advance(state: RegistryState, entry: LogEntry): void {
  state.index = entry.index;
  state.term = entry.term;
}

/** Authorizes a command before the idempotency lookup, so a revoked user neither gets nor stores a result. */
function runIfAuthorized(state: RegistryState, decoded: Extract<Decoded, { kind: "command" }>): Effect {
  const refusal = checkWritePermission(state, decoded.envelope, decoded.command);
  return refusal === null ? runIdempotently(state, decoded) : { result: { ok: false, refusal } };
}

function runIdempotently(state: RegistryState, decoded: Extract<Decoded, { kind: "command" }>): Effect {
  const { envelope, command, rule } = decoded;
  if (envelope.key === undefined) return run(state, envelope, command, rule);
  const scoped = scopedKey(envelope.by, envelope.key);
  const digest = digestOfRequest(envelope.command, envelope.expect);
  const stored = lookupIdempotencyKey(state, scoped);
  if (stored?.digest === digest) return { result: stored.result, repeated: true, effectIndex: stored.index };
  if (stored !== undefined) return { result: refuse("idempotency_key_reused", { key: envelope.key }) };
  const effect = run(state, envelope, command, rule);
  const { index, elapsedMs } = state;
  storeIdempotencyKey(state, scoped, { digest, index, elapsedMs, result: effect.result });
  return effect;
}

function run(state: RegistryState, envelope: Envelope, command: Command, { reduce }: Rule): Effect {
  const { expect, by } = envelope;
  const { index, at } = state;
  if (expect !== undefined && versionOf(state, expect.topic, expect.id) !== expect.version) {
    return { result: refuse("precondition_failed", { what: `${expect.topic} ${expect.id}`.trimEnd() }) };
  }
  const outcome = reduce(state, command, { index, at, by });
  if (!outcome.ok) return { result: outcome };
  updateRecordVersions(state, outcome.touched);
  updateChangedAt(state, outcome.touched, at);
  rehashRecords(state, outcome.touched);
  if (outcome.rewritten !== undefined) rehashRecords(state, outcome.rewritten);
  audit(state, envelope, command, outcome.touched);
  const changes = outcome.touched.map((touched): Change => ({ index, at, ...touched }));
  return { result: { ok: true, value: outcome.value }, changes };
}
