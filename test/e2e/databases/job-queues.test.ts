import { execFile, spawn, spawnSync } from "node:child_process";
import { existsSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";

import { expect, test, vi } from "vitest";

import { MusterCommand } from "#test/support/clients/muster-command.ts";
import { killProcessesUnder, TestFleet, type AgentProcess } from "#test/support/fleet/agent-processes.ts";

const LONG = { timeout: 90_000, interval: 100 };
const cwd = fileURLToPath(new URL("../../support/clients/queues/", import.meta.url));

/** For each job queue: its interpreter, its script, and arguments that check that it is installed. */
const QUEUES = [
  ["/usr/bin/python3", "rq_jobs.py", ["-c", "import rq"]],
  ["/usr/bin/python3", "celery_jobs.py", ["-c", "import celery, redis"]],
  ["ruby", "sidekiq-jobs.rb", ["-e", "require 'sidekiq'"]],
  [process.execPath, "bullmq-jobs.js", ["-e", "import('bullmq')"]],
] as const;
const areInstalled = QUEUES.every(([program, , probe]) => spawnSync(program, probe, { cwd }).status === 0);

// Skipped where .ci/setup has not installed the queues.
test.skipIf(!areInstalled)(
  "RQ, Celery, Sidekiq and BullMQ run jobs through a switchover and a lost host, without a restart",
  async () => {
    await using fleet = await TestFleet.create();
    const agents = await fleet.startCluster(3);
    const [own] = agents as [AgentProcess];
    const cli = new MusterCommand(own);
    // The applications use the printed URL of one host. Its own replica is never the one that is lost.
    const { urls, nodes, password } = await cli.databases("create", "jobs");
    const printedUrl = urls.find((url) => url.includes(`@${own.address}:`)) ?? "";
    const lost = agents.find(({ name }) => name !== own.name && name !== nodes[0]?.host) as AgentProcess;

    using stack = new DisposableStack();
    const workers = QUEUES.map(([program, script]) => {
      // Celery gets the password alone, as in its own documentation.
      const url = script.startsWith("celery")
        ? printedUrl.replace(`jobs:${password}`, `:${password}`)
        : printedUrl;
      const child = spawn(program, [script, url], {
        cwd,
        detached: true,
        env: { ...process.env, PYTHONDONTWRITEBYTECODE: "1" },
      });
      stack.defer(() => {
        if (child.exitCode === null) process.kill(-(child.pid ?? NaN), "SIGKILL");
      });
      const worker = { program, script, url, child, output: "" };
      for (const stream of [child.stdout, child.stderr])
        stream.on("data", (text) => (worker.output += String(text)));
      return worker;
    });
    const expectJobsRun = (when: string) =>
      Promise.all(
        workers.map(async (worker) => {
          const { program, script, url, child } = worker;
          const file = join(fleet.root, `${script}-${when}`);
          await promisify(execFile)(program, [script, url, file], { cwd });
          await vi.waitFor(
            () =>
              expect(
                existsSync(file) || child.exitCode !== null,
                `${script} ${when}: ${worker.output.slice(-1500)}`,
              ).toBe(true),
            LONG,
          );
          expect(child.exitCode, `${script} ${when}: ${worker.output.slice(-1500)}`).toBeNull();
        }),
      );

    await expectJobsRun("at-first");
    await cli.databases("switchover", "jobs", "--to", lost.name);
    await expectJobsRun("after-a-switchover");
    await lost.stop("SIGKILL");
    await killProcessesUnder(lost.dir);
    await expectJobsRun("after-a-lost-host");
    for (const { output } of workers) expect(output).not.toMatch(/NOPERM|no permissions|WRONGPASS/);
  },
);
