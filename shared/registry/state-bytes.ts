import { spread, type Pauses, type Steps } from "#shared/lib/steps.ts";
import { decodeInSteps, encodeInSteps } from "#shared/registry/snapshot.ts";
import type { RegistryState } from "#shared/registry/state.ts";

// Encodes and decodes snapshots without blocking the event loop; 100,000 records take a good part of a second.

/** Encodes the state as of the call, unaffected by entries applied meanwhile. */
export async function stateToBytes(state: Readonly<RegistryState>, clock: Pauses): Promise<Uint8Array> {
  const utf8 = new TextEncoder();
  const pieces: Uint8Array[] = [];
  let length = 0;
  const steps = encodeInSteps(state, (piece) => {
    const bytes = utf8.encode(piece);
    pieces.push(bytes);
    length += bytes.length;
  });
  await spread(steps, clock);
  return spread(joined(pieces, length), clock);
}

function* joined(pieces: readonly Uint8Array[], length: number): Steps<Uint8Array> {
  const whole = new Uint8Array(length);
  let at = 0;
  for (const piece of pieces) {
    whole.set(piece, at);
    at += piece.length;
    yield;
  }
  return whole;
}

/** Decodes a snapshot; rejects with the reason if it is unusable. */
export function stateFromBytes(bytes: Uint8Array, clock: Pauses): Promise<RegistryState> {
  return spread(decodeInSteps(new TextDecoder().decode(bytes)), clock);
}
