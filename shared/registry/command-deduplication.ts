import type { Envelope } from "./command-envelope.ts";
import { SESSION_WINDOW_MAX } from "./limits.ts";
import type { StoredResult, RegistryState, Session } from "./state.ts";

/** Whether a command is new, a retry or expired, by its agent's sequence numbers (Raft dissertation §6.3). */
export type SessionCheck =
  | { readonly kind: "new"; readonly session: Session }
  | { readonly kind: "repeated"; readonly response: StoredResult }
  | { readonly kind: "expired" };

/**
 * Opens or advances the origin's session and decides whether to apply a command. The caller stores a new command's
 * result in `session.results`. Invariant: an origin's (session, seq) takes effect at most once, even if entries are
 * reordered or repeated.
 */
export function checkSession(state: RegistryState, envelope: Envelope): SessionCheck {
  const existing = state.sessions.get(envelope.origin);
  if (existing !== undefined && envelope.session < existing.session) return { kind: "expired" };
  const session = advanceSession(existing, envelope);
  state.sessions.set(envelope.origin, session);
  if (envelope.seq < session.ack) return { kind: "expired" };
  const response = session.results.get(envelope.seq);
  return response === undefined ? { kind: "new", session } : { kind: "repeated", response };
}

function advanceSession(existing: Session | undefined, envelope: Envelope): Session {
  const claimed = Math.max(envelope.ack, envelope.seq - SESSION_WINDOW_MAX + 1);
  if (existing === undefined || envelope.session > existing.session) {
    return { session: envelope.session, ack: claimed, results: new Map() };
  }
  // Commands may arrive out of order, so never lower the session's acknowledged sequence number.
  const ack = Math.max(existing.ack, claimed);
  if (ack === existing.ack) return existing;
  dropResults(existing.results, existing.ack, ack);
  return { ...existing, ack };
}

/** Deletes the stored command results in [from, to). Even a large range costs at most the map's size. */
function dropResults(results: Map<number, unknown>, from: number, to: number): void {
  if (to - from <= results.size) {
    for (let seq = from; seq < to; seq += 1) results.delete(seq);
    return;
  }
  for (const seq of results.keys()) if (seq < to) results.delete(seq);
}
