import type { Queries } from "./ports.ts";
import { findExport } from "#shared/instances/export-lookup.ts";
import type { JobOp } from "#shared/registry/records/job.ts";

const REPORT_TIMEOUT_MS = 5000;

/** Waits until a host reports the export, since the export job can finish before that report arrives. */
export async function waitForExportReport(
  queries: Pick<Queries, "registry" | "membership">,
  name: string,
): Promise<void> {
  const isReported = (): boolean => findExport(queries, name) !== null;
  const isFinishedExport = ({ name: opcode, status, params: of }: JobOp): boolean =>
    opcode === "OP_BACKUP_EXPORT" &&
    status === "success" &&
    `${name.toLowerCase()}.`.startsWith(`${String(of["instance_name"]).toLowerCase()}.`);
  if (isReported() || !queries.registry.jobs.values().some(({ ops }) => ops.some(isFinishedExport))) return;
  const { promise, resolve } = Promise.withResolvers<void>();
  const timer = setTimeout(resolve, REPORT_TIMEOUT_MS);
  using _subscription = queries.membership.onChange(() => {
    if (isReported()) resolve();
  });
  await promise;
  clearTimeout(timer);
}
