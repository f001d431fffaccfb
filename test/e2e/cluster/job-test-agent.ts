import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";

import { startAgent, type BuildTaskHandlers } from "#agent/wiring/agent.ts";
import { readConfig } from "#agent/config/read-config-sources.ts";
import { createLog } from "#agent/telemetry/log/logger.ts";
import { jobCommand, type StepSpec } from "#shared/jobs/job-spec.ts";

// Agent entry point with a test task handler, which records each task as a line in the file `made` in the data
// directory. SIGUSR2 submits a job with every step type.

process.umask(0o077);
const outcome = readConfig(process.argv.slice(2), process.env);
if (outcome.type !== "run") throw new Error("the agent has nothing to run");
const { config } = outcome;

// Register early: the API is up before task handlers exist, and an unhandled signal kills the process.
const built = Promise.withResolvers<Parameters<BuildTaskHandlers>[0]>();
process.on("SIGUSR2", () => void submit());

async function submit(): Promise<void> {
  const { registry } = await built.promise;
  const { members, nextZoneId, nextJobId } = registry.state;
  const commands = (name: string): StepSpec => ({
    do: "commands",
    commands: [{ type: "zone.create", name: `${name} ${nextJobId}` }],
  });
  /** Returns a job step that waits until the test creates the named zone with the expected id. */
  const until = (name: string, place: number): StepSpec => {
    const is = { field: "name", in: [`${name} ${nextJobId}`] };
    return {
      do: "until",
      timeout_ms: 60_000,
      conditions: [{ topic: "zones", id: `${nextZoneId + place}`, is }],
    };
  };
  const params = { thing: `thing ${nextJobId}` };
  const tasks = [...members.keys()].map((peer) => ({ peer, params }));
  const hosts: StepSpec = { do: "hosts", work: "make", timeout_ms: 60_000, tasks };
  const steps = [commands("begun"), until("go", 1), hosts, until("end", 2), commands("done")];
  const command = jobCommand({ ops: [{ name: "TEST", params: {}, steps }] }, { name: "agent" });
  await registry.submit(command, { by: "agent", timeoutMs: 60_000 });
}

const taskHandlers: BuildTaskHandlers = (parts) => {
  built.resolve(parts);
  return [{ name: "make", execute: async ({ params }) => recordOnce(String(params["thing"])) }];
};

/** Appends a line to the `made` file unless it is already present. */
function recordOnce(thing: string): void {
  const file = join(config.dataDir, "made");
  const recorded = linesOf(file);
  if (!recorded.includes(thing)) writeFileSync(file, [...recorded, thing].join("\n"));
}

function linesOf(file: string): string[] {
  try {
    return readFileSync(file, "utf8").split("\n");
  } catch {
    return [];
  }
}

const log = await createLog({ ...config.log, host: config.name });
const agent = await startAgent(outcome.local, { log, taskHandlers });
process.on("SIGTERM", () => void agent.stop().then(() => process.exit(0)));
