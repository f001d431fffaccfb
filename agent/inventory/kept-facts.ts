import { readFile } from "node:fs/promises";

import { type Static, Type } from "typebox";

import { writeWhole } from "#agent/files/whole-file.ts";
import { checked } from "#shared/contract/check.ts";

import type { Machine } from "./machine.ts";
import type { SlowFacts } from "./slow-facts.ts";

/** The kernel generates a new boot ID at every boot. */
const BOOT_ID = "/proc/sys/kernel/random/boot_id";

const Kept = Type.Object({
  boot: Type.String({ minLength: 1 }),
  software: Type.String(),
  facts: Type.Object({
    model: Type.Union([Type.String(), Type.Null()]),
    physicalCores: Type.Union([Type.Integer({ minimum: 1 }), Type.Null()]),
    sockets: Type.Union([Type.Integer({ minimum: 1 }), Type.Null()]),
    virtualization: Type.Union([Type.String(), Type.Null()]),
  }),
});
type Kept = Static<typeof Kept>;

/**
 * Caches the slow facts per boot and agent version, because reading them is a third of the agent's startup work. If the
 * cache file is missing, corrupt or unwritable, they are read again.
 */
export async function oncePerBoot(
  read: () => Promise<SlowFacts>,
  {
    file,
    machine,
    software,
  }: { readonly file: string; readonly machine: Machine; readonly software: string },
): Promise<SlowFacts> {
  const boot = await machine.text(BOOT_ID);
  if (boot === null) return read();
  const kept = await keptIn(file);
  if (kept?.boot === boot && kept.software === software) return kept.facts;
  const facts = await read();
  await writeWhole(file, JSON.stringify({ boot, software, facts } satisfies Kept), 0o600).catch(
    () => undefined,
  );
  return facts;
}

async function keptIn(file: string): Promise<Kept | null> {
  try {
    return checked(Kept, JSON.parse(await readFile(file, "utf8")));
  } catch {
    return null;
  }
}
