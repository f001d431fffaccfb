import { writeFileSync } from "node:fs";
import { readFile } from "node:fs/promises";

import { type Static, Type } from "typebox";

import { validOrNull } from "#shared/contract/schema-validation.ts";

import type { Machine } from "./system-reader.ts";
import type { SlowFacts } from "./slow-facts.ts";

const BOOT_ID = "/proc/sys/kernel/random/boot_id";

const CachedFacts = Type.Object({
  boot: Type.String({ minLength: 1 }),
  software: Type.String(),
  facts: Type.Object({
    model: Type.Union([Type.String(), Type.Null()]),
    physicalCores: Type.Union([Type.Integer({ minimum: 1 }), Type.Null()]),
    sockets: Type.Union([Type.Integer({ minimum: 1 }), Type.Null()]),
    virtualization: Type.Union([Type.String(), Type.Null()]),
  }),
});
type CachedFacts = Static<typeof CachedFacts>;

interface Options {
  readonly file: string;
  readonly machine: Machine;
  readonly software: string;
  /** Once aborted, the file is no longer written. */
  readonly signal?: AbortSignal;
}

/**
 * Caches the slow facts per boot and agent version, because reading them is a third of the agent's startup work. If the
 * cache file is missing, corrupt or unwritable, they are read again.
 */
export async function oncePerBoot(
  read: () => Promise<SlowFacts>,
  { file, machine, software, signal }: Options,
): Promise<SlowFacts> {
  const boot = await machine.text(BOOT_ID);
  if (boot === null) return read();
  const cached = await readCache(file);
  if (cached?.boot === boot && cached.software === software) return cached.facts;
  const facts = await read();
  if (!signal?.aborted) writeCache(file, { boot, software, facts });
  return facts;
}

/** Synchronous, so that no write to the data directory is pending when the agent has stopped. */
function writeCache(file: string, cached: CachedFacts): void {
  try {
    writeFileSync(file, JSON.stringify(cached), { mode: 0o600 });
  } catch {
    // The next start reads the facts again.
  }
}

async function readCache(file: string): Promise<CachedFacts | null> {
  try {
    return validOrNull(CachedFacts, JSON.parse(await readFile(file, "utf8")));
  } catch {
    return null;
  }
}
