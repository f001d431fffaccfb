import { Type, type Static } from "typebox";

import type { QmpClient } from "./qmp-client.ts";

// QMP queries about block jobs and block nodes, for migrations and snapshots.

const Jobs = Type.Array(
  Type.Object({
    id: Type.String(),
    status: Type.String(),
    "current-progress": Type.Number(),
    "total-progress": Type.Number(),
    error: Type.Optional(Type.String()),
  }),
);
type Jobs = Static<typeof Jobs>;
const Nodes = Type.Array(Type.Object({ "node-name": Type.String() }));

export function blockJobsOf(monitor: QmpClient): Promise<Jobs> {
  return monitor.query("query-jobs", Jobs);
}

/** Returns the bytes that block jobs have copied, and their progress from 0 to 1. */
export function progressOf(jobs: Jobs): { readonly bytes: number; readonly done: number } {
  const sum = (of: "current-progress" | "total-progress"): number =>
    jobs.reduce((all, job) => all + job[of], 0);
  const bytes = sum("current-progress");
  return { bytes, done: bytes / Math.max(1, sum("total-progress")) };
}

export async function blockNodeNamesOf(monitor: QmpClient): Promise<string[]> {
  const nodes = await monitor.query("query-named-block-nodes", Nodes, { flat: true });
  return nodes.map((node) => node["node-name"]);
}
