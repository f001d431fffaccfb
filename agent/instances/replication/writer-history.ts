import { join } from "node:path";

import { Type, type Static } from "typebox";
import { Value } from "typebox/value";

import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { writeFileAtomic } from "#agent/lib/files/atomic-write.ts";
import { laterWriter, withWriter, DiskWriters } from "#shared/instances/disk-writer-history.ts";
import { tryParseJson } from "#shared/lib/json.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { RegistryState } from "#shared/registry/state.ts";

const FILE = "history.json";
/** Format version of the disks' writer history file. Agents before 0.4.0 wrote this format without the field. */
const FORMAT = 1;

/** Records which hosts have written a guest's disks. Stored next to the disks if several hosts may run it. */
const WriterHistory = Type.Object({
  /** The UUID of the instance or volume. Exports include the writer history, so a history with another UUID is ignored. */
  uuid: Type.String(),
  writers: DiskWriters,
  /** Set until a disk replica's first full sync: the replica's `madeAt`, or 0 if its disks were lost. */
  unfinished: Type.Optional(Type.Integer()),
});
export type WriterHistory = Readonly<Static<typeof WriterHistory>>;

class NewerFormatError extends Error {}

export async function readHistory(directory: string, uuid: string): Promise<WriterHistory | null> {
  const path = join(directory, FILE);
  const text = await WorkloadPath.entry(path)
    .readText()
    .catch(() => null);
  if (text === null) return null;
  const { format = FORMAT, ...found } = fieldsOf(text);
  if (typeof format === "number" && format > FORMAT)
    throw new NewerFormatError(
      `${path} has format ${format}, and this agent reads format ${FORMAT}; upgrade muster`,
    );
  if (format !== FORMAT || !Value.Check(WriterHistory, found))
    throw new Error(
      `${path} is damaged; remove that file if this host's disks have the instance's newest data`,
    );
  return found.uuid === uuid ? found : null;
}

/** A `catch` handler for disk replicas, which rebuild a damaged writer history but never one of a newer format. */
export function nullIfDamaged(error: unknown): null {
  if (error instanceof NewerFormatError) throw error;
  return null;
}

function fieldsOf(text: string): Readonly<Record<string, unknown>> {
  return { ...(tryParseJson(text) as object) };
}

export function writeHistory(directory: string, history: WriterHistory): Promise<void> {
  return writeFileAtomic(join(directory, FILE), `${JSON.stringify({ format: FORMAT, ...history })}\n`, 0o600);
}

export function removeHistory(directory: string): Promise<void> {
  return WorkloadPath.entry(join(directory, FILE)).remove();
}

/** Records the instance's host as the disks' writer. Rejects if a writer is newer than the local registry. */
export async function claimDisks(
  directory: string,
  { uuid, term, host }: Pick<Instance, "uuid" | "term" | "host">,
  state: Readonly<RegistryState>,
): Promise<DiskWriters> {
  const { writers: before = [] } = (await readHistory(directory, uuid)) ?? {};
  const later = laterWriter(before, state.index);
  if (later !== undefined)
    throw new Error(
      `the disks were taken over by ${later.host}, but this cluster has no record of the takeover`,
    );
  const writers = withWriter(before, { term, host: nameOf(state, host ?? "") });
  if (writers !== before) await writeHistory(directory, { uuid, writers });
  return writers;
}
