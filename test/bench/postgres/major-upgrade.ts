import { execFile } from "node:child_process";
import { join } from "node:path";
import { promisify } from "node:util";

import { findInstallations } from "#agent/databases/engines/postgres/installations.ts";
import type { Report } from "#test/bench/report.ts";
import { MusterCommand } from "#test/support/clients/muster-command.ts";
import type { AgentProcess, TestFleet } from "#test/support/fleet/agent-processes.ts";
import { queryOnce } from "./deployment.ts";

/** Gives pgbench about 1 GB. */
const SCALE = 68;

/** Measures the downtime of the manual's major upgrade: a copy from the oldest installed version to the newest. */
export async function benchMajorUpgrade(report: Report, fleet: TestFleet): Promise<void> {
  const installed = (await findInstallations()).toSorted((a, b) => a.major - b.major);
  const [oldest, newest] = [installed[0], installed.at(-1)];
  if (oldest === undefined || newest === undefined) throw new Error("PostgreSQL is not installed");
  const agents = await fleet.startCluster(3);
  const cli = new MusterCommand(agents[0] as AgentProcess);
  const create = async (name: string, major: number, ...flags: readonly string[]): Promise<string> =>
    (await cli.databases("create", name, "--disk", "4G", "--engine-version", String(major), ...flags))
      .urls[0] ?? "";
  const url = await create("old", oldest.major, "--engine", "postgres");
  await promisify(execFile)(join(oldest.directory, "pgbench"), [
    "-i",
    "--init-steps=dtGvp",
    `--scale=${SCALE}`,
    url,
  ]);
  const [size] = await queryOnce<{ bytes: number }>(url, "SELECT pg_database_size('old')::float AS bytes");

  report.chapter(
    `copy of pgbench's tables from PostgreSQL ${oldest.major} to ${newest.major}, three replicas each`,
  );
  const beganMs = performance.now();
  await create("new", newest.major, "--from", url);
  const seconds = (performance.now() - beganMs) / 1000;
  report.row("size with indexes", Number(size?.bytes) / 1e9, "GB");
  report.row("`databases create --from URL`, until all replicas have the data", seconds, "s");
}
