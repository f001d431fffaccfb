import { spawnSync } from "node:child_process";
import { setTimeout as sleep } from "node:timers/promises";

import { nomadVersion, startNomad } from "#test/bench/nomad-cluster.ts";
import { bootPackagedHosts } from "#test/bench/packaged-hosts.ts";
import { PROGRAMS, STEP_S_MAX, type ProgramScheduler } from "#test/bench/program-scheduler.ts";
import type { Report } from "#test/bench/report.ts";

const POLL_MS = 250;

/**
 * Starts, replaces and moves sleeping programs under the package, and under Nomad if it is in PATH. Neither waits for
 * programs to stay healthy, since muster would do so once, and Nomad for each batch.
 */
export async function benchPackagedPrograms(report: Report): Promise<void> {
  const version = nomadVersion();
  const peer = version === null ? "Nomad is not installed" : `Nomad ${version} with raw_exec`;
  report.chapter(
    `${PROGRAMS.count} sleeping programs, replaced ${PROGRAMS.batch} at a time, one run; ${peer}`,
  );
  await measure(report, "muster", startMuster);
  if (version !== null) await measure(report, "Nomad", startNomad);
}

async function measure(report: Report, name: string, start: typeof startMuster): Promise<void> {
  await using stack = new AsyncDisposableStack();
  const scheduler = await start(stack);
  const step = async (what: string, work: () => Promise<unknown>): Promise<void> => {
    const [former, beganMs] = [programPids(), performance.now()];
    await work();
    await untilReplaced(former);
    report.row(`${name}, ${what}`, (performance.now() - beganMs) / 1000, "s");
  };
  await step("start", () => scheduler.deploy(0));
  await step("release", () => scheduler.deploy(1));
  await scheduler.addTwoHosts();
  await step("drain", () => scheduler.drain());
}

/** Waits until all programs run, and none of them is a former process. */
async function untilReplaced(former: ReadonlySet<string>): Promise<void> {
  const signal = AbortSignal.timeout(STEP_S_MAX * 1000);
  for (;;) {
    const pids = programPids();
    if (pids.size === PROGRAMS.count && pids.isDisjointFrom(former)) return;
    await sleep(POLL_MS, undefined, { signal });
  }
}

function programPids(): ReadonlySet<string> {
  const { stdout } = spawnSync("pgrep", ["--full", "--exact", PROGRAMS.command.join(" ")], {
    encoding: "utf8",
  });
  return new Set(stdout.match(/\d+/g));
}

async function startMuster(stack: AsyncDisposableStack): Promise<ProgramScheduler> {
  const { command, count: size, batch, memoryMb: memory } = PROGRAMS;
  const settings = { images: [{ name: "sleep", command }] };
  const hosts = await bootPackagedHosts(stack, { count: 3, settings });
  return {
    deploy(release) {
      const env = { OSP_RELEASE: String(release) };
      const web = { image: "sleep", size, memory, env, update: { batch, min_healthy_s: 0 } };
      const manifest = JSON.stringify({ scaling_groups: { web } });
      return hosts.run(
        "h1",
        `echo '${manifest}' >/srv/web.json; timeout ${STEP_S_MAX} muster apply -f /srv/web.json`,
      );
    },
    async addTwoHosts() {
      for (const host of ["h2", "h3"]) {
        const [token = ""] = /muster1\.\S+/.exec(await hosts.run("h1", "muster token create")) ?? [];
        await hosts.run(host, `muster join ${token}`);
      }
      // A drain hands the leadership to another voter.
      const hasVoters = '[ $(muster members | grep -c "voter *alive") = 2 ]';
      await hosts.run("h1", `timeout ${STEP_S_MAX} sh -c 'until ${hasVoters}; do sleep 1; done'`);
    },
    drain: () => hosts.run("h1", `timeout ${STEP_S_MAX} muster drain h1`),
  };
}
