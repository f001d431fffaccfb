import { digest } from "./fnv-hash.ts";
import type { Expectation } from "./command-envelope.ts";
import { IDEMPOTENCY_KEYS_MAX, IDEMPOTENCY_KEY_AGE_MS_MAX } from "./limits.ts";
import type { IdempotencyRecord, RegistryState } from "./state.ts";

/** Scopes an idempotency key to its user, since two users may choose the same key. */
export function scopedKey(by: string, key: string): string {
  return JSON.stringify([by, key]);
}

/** Hashes a request, to detect reuse of an idempotency key for a different one. */
export function digestOfRequest(command: unknown, expect: Expectation | undefined): string {
  return digest(expect === undefined ? command : { command, expect });
}

/** Idempotency keys expire after `IDEMPOTENCY_KEY_AGE_MS_MAX` of log time, excluding clock jumps. */
export function lookupIdempotencyKey(state: RegistryState, scoped: string): IdempotencyRecord | undefined {
  for (const [oldest, { elapsedMs }] of state.keys) {
    if (state.elapsedMs - elapsedMs <= IDEMPOTENCY_KEY_AGE_MS_MAX) break;
    state.keys.delete(oldest);
  }
  return state.keys.get(scoped);
}

export function storeIdempotencyKey(state: RegistryState, scoped: string, record: IdempotencyRecord): void {
  state.keys.set(scoped, record);
  for (const oldest of state.keys.keys()) {
    if (state.keys.size <= IDEMPOTENCY_KEYS_MAX) break;
    state.keys.delete(oldest);
  }
}
