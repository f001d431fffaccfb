import { runTimeSliced, type SliceClock, type Steps } from "#shared/lib/time-slicing.ts";
import { decodeInSteps, encodeInSteps } from "./snapshot-codec.ts";
import type { RegistryState } from "./state.ts";

// Encodes and decodes snapshots without blocking the event loop; 100,000 records take a good part of a second.

/** Encodes a snapshot of the registry as of the call, unaffected by log entries applied meanwhile. */
export async function stateToBytes(state: Readonly<RegistryState>, clock: SliceClock): Promise<Uint8Array> {
  const utf8 = new TextEncoder();
  const chunks: Uint8Array[] = [];
  let length = 0;
  const steps = encodeInSteps(state, (chunk) => {
    const bytes = utf8.encode(chunk);
    chunks.push(bytes);
    length += bytes.length;
  });
  await runTimeSliced(steps, clock);
  return runTimeSliced(concatInSteps(chunks, length), clock);
}

function* concatInSteps(chunks: readonly Uint8Array[], length: number): Steps<Uint8Array> {
  const whole = new Uint8Array(length);
  let at = 0;
  for (const chunk of chunks) {
    whole.set(chunk, at);
    at += chunk.length;
    yield;
  }
  return whole;
}

export function stateFromBytes(bytes: Uint8Array, clock: SliceClock): Promise<RegistryState> {
  return runTimeSliced(decodeInSteps(new TextDecoder().decode(bytes)), clock);
}
