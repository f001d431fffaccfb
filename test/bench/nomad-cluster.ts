import { execFile, spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { globSync } from "node:fs";
import { mkdtempDisposable, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";

import { PROGRAMS, STEP_S_MAX, type ProgramScheduler } from "#test/bench/program-scheduler.ts";

// Nomad runs in namespaces that have only loopback, without update checks or probes of cloud metadata services.

const NAMESPACES = ["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"];
const CGROUPS = "/sys/fs/cgroup/{,*/}nomad*";
const API = "http://127.0.0.1:4646/v1";

/** Returns the version of the `nomad` in PATH, or null if there is none. */
export function nomadVersion(): string | null {
  const { stdout } = spawnSync("unshare", ["--net", "nomad", "version"], { encoding: "utf8" });
  return /^Nomad v(\S+)/.exec(stdout)?.[1] ?? null;
}

/** Starts one Nomad agent as server and client. Its driver, `raw_exec`, does not isolate programs. */
export async function startNomad(stack: AsyncDisposableStack): Promise<ProgramScheduler> {
  const { path: directory } = stack.use(await mkdtempDisposable(join(tmpdir(), "muster-nomad-")));
  const run = await createNamespaces(stack, directory);
  const until = (condition: string): Promise<unknown> => run(`until ${condition}; do sleep 0.25; done`);
  const startAgent = async (n: number): Promise<void> => {
    await writeFile(join(directory, `${n}.hcl`), agentSettings(n, directory));
    await run(`setsid --fork nomad agent -config ${n}.hcl >${n}.log 2>&1`);
    await until(`[ "$(curl -s ${API}/nodes | grep -o '"Status":"ready"' | wc -l)" = ${n} ]`);
  };
  await startAgent(1);
  return {
    async deploy(release) {
      await writeFile(join(directory, "job.json"), JSON.stringify(jobOf(release)));
      await run("nomad job run -detach -json job.json");
      await until(
        `curl -s ${API}/job/web/deployment | grep -q '"JobVersion":${release},.*"Status":"successful"'`,
      );
    },
    addTwoHosts: () => startAgent(2).then(() => startAgent(3)),
    drain: () => run("nomad node drain -self -enable -yes"),
  };
}

/** Returns a function that runs a script in new namespaces. Their processes and mounts end with the stack. */
async function createNamespaces(
  stack: AsyncDisposableStack,
  directory: string,
): Promise<(script: string) => Promise<unknown>> {
  if (globSync(CGROUPS).length > 0) throw new Error(`another Nomad uses this machine: ${CGROUPS} exists`);
  const holder = spawn("unshare", [...NAMESPACES, "bash", "-ec", "ip link set lo up; echo; read -r _"]);
  const exited = once(holder, "exit");
  stack.defer(async () => {
    holder.stdin.end();
    await exited;
    for (const group of globSync(CGROUPS)) spawnSync("find", [group, "-depth", "-type", "d", "-delete"]);
  });
  await once(holder.stdout, "data", { signal: AbortSignal.timeout(STEP_S_MAX * 1000) });
  const enter = [
    `--target=${holder.pid}`,
    "--net",
    "--mount",
    `--pid=/proc/${holder.pid}/ns/pid_for_children`,
  ];
  const options = { env: { PATH: process.env["PATH"], CHECKPOINT_DISABLE: "1" }, timeout: STEP_S_MAX * 1000 };
  return (script) =>
    promisify(execFile)("nsenter", [...enter, "env", `--chdir=${directory}`, "sh", "-ec", script], options);
}

function agentSettings(n: number, directory: string): string {
  const address = `127.0.0.${n}`;
  return `name = "h${n}"
data_dir = "${directory}/${n}"
bind_addr = "${address}"
disable_update_check = true
advertise { http = "${address}", rpc = "${address}", serf = "${address}" }
server { enabled = ${n === 1}, bootstrap_expect = 1 }
consul { auto_advertise = false, server_auto_join = false, client_auto_join = false }
plugin "raw_exec" { config { enabled = true } }
client {
  enabled = true
  network_interface = "lo"
  servers = ["127.0.0.1:4647"]
  cpu_total_compute = 8000
  gc_max_allocs = 1000
  options {
    "fingerprint.denylist" = "env_aws,env_gce,env_azure,env_digitalocean,consul,vault"
    "driver.allowlist" = "raw_exec"
  }
}
`;
}

function jobOf(release: number): object {
  const [command, ...args] = PROGRAMS.command;
  const pace = { MaxParallel: PROGRAMS.batch, MinHealthyTime: 0, HealthCheck: "task_states" };
  const task = {
    Name: "web",
    Driver: "raw_exec",
    Config: { command, args },
    Env: { RELEASE: String(release) },
    Resources: { CPU: 10, MemoryMB: PROGRAMS.memoryMb },
  };
  const group = { Name: "web", Count: PROGRAMS.count, EphemeralDisk: { SizeMB: 110 }, Tasks: [task] };
  return { Job: { ID: "web", TaskGroups: [{ ...group, Update: pace, Migrate: pace }] } };
}
