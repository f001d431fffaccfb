import { setTimeout } from "node:timers/promises";

import { formatNameList } from "#shared/lib/human-readable-format.ts";
import type { Report } from "#test/bench/report.ts";
import { CHANGES, fill } from "#test/sim/scale/changes.ts";
import { LargeWorld } from "#test/sim/scale/large-world.ts";
import { ADMIN, FakeApi } from "#test/support/fakes/fake-api.ts";

const HOSTS = 300;
const GROUP_SIZE = 1000;
const SLOWEST_SHOWN = 8;
/** These stream, or describe the API itself. */
const SKIPPED_PATHS = /\/(events|live)$|openapi|\*/;

function cpuMs(): number {
  const { user, system } = process.threadCpuUsage();
  return (user + system) / 1000;
}

/** Measures for how long the changes and reads of a large cluster keep an agent from other work. The hosts are models. */
export async function benchEventLoopBlocks(report: Pick<Report, "chapter" | "row">): Promise<void> {
  report.chapter(`${HOSTS} hosts, 6,000 instances and a group of ${GROUP_SIZE}, in one process`);
  await using api = new FakeApi();
  const world = new LargeWorld(HOSTS, { state: api.registry.state, membership: api.membership });
  let [longestMs, overallMs] = [0, 0];
  world.block = (_name, work) => {
    const fromMs = cpuMs();
    const result = work();
    longestMs = Math.max(longestMs, cpuMs() - fromMs);
    return result;
  };
  const row = (name: string, ms: number): void => {
    report.row(name, ms, "ms of CPU without yielding");
    overallMs = Math.max(overallMs, ms);
  };
  for (const [name, change] of Object.entries<(typeof CHANGES)[string]>({
    "create 6,000 instances": fill,
    ...CHANGES,
  })) {
    longestMs = 0;
    await change(world, GROUP_SIZE);
    row(name, longestMs);
  }
  for (const { url, ms } of (await timeReads(api)).slice(0, SLOWEST_SHOWN)) row(`GET ${url}`, ms);
  row("the longest of all", overallMs);
}

/** Requests each path of all APIs once, with cold caches. The slowest come first. */
async function timeReads(api: FakeApi): Promise<readonly { readonly url: string; readonly ms: number }[]> {
  await api.addMember(api.agent.peer, api.agent.name);
  await api.registry.submit(
    { type: "user.create", name: "admin", role: "admin", verifier: api.passwords.verifier("secret") },
    { by: "agent" },
  );
  api.bootstrap.uid = 1;
  api.bootstrap.state = {
    name: "completed",
    action: "create_cluster",
    attempt: 1,
    startedAt: api.clock.now(),
    endedAt: api.clock.now(),
  };
  const urls = new Set([
    "/2/instances?bulk=1",
    "/2/nodes?bulk=1",
    "/2/query/instance?fields=name,status",
    "/2/query/node?fields=name,pinst_cnt",
  ]);
  api.app.onServer((app) =>
    app.addHook("onRoute", ({ method, url }) => {
      if (method.includes("GET") && !SKIPPED_PATHS.test(url))
        urls.add(
          url.replace(/(?<=(\w+)\/):\w+/g, (_, kind: string) =>
            kind === "instances" ? "g1-1" : /groups|clusters/.test(kind) ? "g1" : "h2",
          ),
        );
    }),
  );
  await api.app.ready();
  // Time slices need a clock that runs.
  Object.assign(api.clock, { monotonicMs: () => performance.now(), sleep: (ms: number) => setTimeout(ms) });
  const times = [];
  const failed = [];
  for (const url of urls) {
    let [lastMs, ms] = [cpuMs(), 0];
    const sample = (): void => void ([lastMs, ms] = [cpuMs(), Math.max(ms, cpuMs() - lastMs)]);
    const timer = setInterval(sample, 1);
    const { statusCode } = await api.app.inject({ url, headers: ADMIN });
    clearInterval(timer);
    sample();
    times.push({ url, ms });
    if (statusCode >= 500 || statusCode === 401) failed.push(url);
  }
  console.log(`  ${urls.size} paths; not implemented: ${formatNameList(failed)}`);
  return times.sort((a, b) => b.ms - a.ms);
}
