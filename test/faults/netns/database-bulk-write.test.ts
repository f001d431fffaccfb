import { execFile } from "node:child_process";
import { promisify } from "node:util";

import { expect, test, vi } from "vitest";

import type { BackupCoverage } from "#shared/contract/backup-coverage.ts";
import { Prng } from "#shared/lib/prng.ts";
import { MusterCommand } from "#test/support/clients/muster-command.ts";
import type { AgentProcess } from "#test/support/fleet/agent-processes.ts";

import { cleanUpOnExit } from "./cleanup.ts";
import { NetnsHarness } from "./harness.ts";
import { netnsSkipReason } from "./requirements.ts";

const ROWS = 275_000;
/** The rows are random, and each takes a page. */
const BULK_WRITE = `
  INSERT INTO files SELECT body
  FROM (SELECT decode(string_agg(md5(n::text), ''), 'hex') body FROM generate_series(1, 490) n) one, generate_series(1, ${ROWS})`;
const LONG = { timeout: 600_000, interval: 2000 };

test.skipIf(netnsSkipReason() !== null)(
  "2 GB of WAL in one statement, over a link of 100 Mbit/s, cause no resync and no gap",
  { timeout: 1_800_000 },
  async () => {
    cleanUpOnExit();
    await using harness = await NetnsHarness.create(new Prng(1));
    const agents = await harness.startCluster(3);
    const cli = new MusterCommand(agents[0] as AgentProcess);
    const { nodes, password } = await cli.databases("create", "shop", "--engine", "postgres");
    const sql = async (at: number, text: string): Promise<string> => {
      const { host, address } = nodes[at] ?? expect.unreachable();
      const [program = "", ...args] = harness.network.onHost(
        agents.findIndex(({ name }) => name === host) + 1,
      );
      const psql = ["psql", "-qAtX", `postgresql://shop@${address}/shop`, "-c", text];
      const env = { ...process.env, PGPASSWORD: password ?? "" };
      return (await promisify(execFile)(program, [...args, ...psql], { env })).stdout.trim();
    };
    const spans = async () =>
      ((await cli.runJson("backup", "list")) as BackupCoverage).data.find(({ name }) => name === "shop")
        ?.spans ?? [];
    await vi.waitFor(async () => expect(await spans()).toHaveLength(1), LONG);
    await sql(0, "CREATE TABLE files (body bytea); ALTER TABLE files ALTER body SET STORAGE PLAIN");
    for (const host of harness.hosts(...agents)) await harness.network.throttle(host, 100);

    const [fromLsn, fromMs] = [await sql(0, "SELECT pg_current_wal_lsn()"), Date.now()];
    await sql(0, BULK_WRITE);
    const untilMs = Date.now();
    expect(Number(await sql(0, `SELECT pg_current_wal_lsn() - '${fromLsn}'`))).toBeGreaterThan(2 ** 31);

    for (const at of [1, 2])
      await vi.waitFor(async () => expect(await sql(at, "SELECT count(*) FROM files")).toBe(`${ROWS}`), LONG);
    await vi.waitFor(async () => expect((await spans()).at(-1)?.until_ms).toBeGreaterThan(untilMs), LONG);
    expect((await spans()).map(({ from_ms }) => from_ms < fromMs)).toEqual([true]);
    for (const { output } of agents)
      expect(output).not.toMatch(/reinitializing a database|archive has a gap/);
  },
);
