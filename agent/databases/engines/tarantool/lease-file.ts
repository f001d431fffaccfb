import { WorkloadPath } from "#agent/files/workload-path.ts";
import type { Lease } from "#agent/databases/engines/engine.ts";

/** In the folder of the database. */
const NAME = "muster.lease";
/** So that each text covers the one before. */
const CHARS = 48;

/**
 * Writes down until when a database may take writes. One that is busy with a long command hears its agent only afterwards, and after what
 * clients have sent meanwhile: it looks here first. Over what was there, as the disk may be full.
 */
export async function noteLease(folder: string, { term, untilMs }: Lease): Promise<void> {
  const text = `${term} ${Math.floor(untilMs)}`.padEnd(CHARS - 1);
  await using file = await new WorkloadPath(folder).below(NAME).open("upsert", 0o644);
  await file.write(`${text}\n`, 0);
}
