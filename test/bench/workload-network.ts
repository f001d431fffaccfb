import { execFile } from "node:child_process";
import { mkdtempDisposable, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { isDeepStrictEqual, promisify } from "node:util";

import { networkFilesOf } from "#agent/privileged/network/apply.ts";
import { bootPackagedHosts, currentPackage } from "#test/bench/packaged-hosts.ts";
import type { Report } from "#test/bench/report.ts";
import { median } from "#test/bench/statistics.ts";
import { packReleased } from "#test/package/systemd/old-package.ts";
import { untilAlive } from "#test/package/systemd/wait-for-members.ts";
import { makeRootArchive } from "#test/support/instances/container-image.ts";
import { LargeNetwork } from "#test/support/instances/large-network.ts";
import { keyOf } from "#test/support/instances/network-facts.ts";

const [HOSTS, CONTAINERS] = [300, 6000];
const STARTS = 9;
const ROUNDS = 5;
const MEGABYTE = 1_000_000;

type Run = (script: string) => Promise<string>;
const runHere =
  (cwd: string, ...launcher: readonly string[]): Run =>
  async (script) =>
    (await promisify(execFile)("env", [...launcher, "bash", "-ec", script], { cwd })).stdout;

/** The host's Redis runs in the containers' networks, so that all products carry the same calls. */
const serverIn = (pid: string): string =>
  `nsenter --net --target ${pid} redis-server --daemonize yes --protected-mode no --save '' >/dev/null`;

/** Prints a label and the requests per second of each round. */
function callsFrom(pid: string, address: string, kinds: Readonly<Record<string, string>>): string {
  const benchmark = `nsenter --net --target ${pid} redis-benchmark -h ${address} --csv`;
  const lines = Object.entries(kinds).map(
    ([label, flags]) => `echo ${label} $(${benchmark} ${flags} 2>/dev/null | tail -n 1 | cut -d '"' -f 4)`,
  );
  return `for _ in $(seq ${ROUNDS}); do ${lines.join("; ")}; done`;
}
const CALLS = { kept: "-c 1 -n 20000 -t ping_mbulk", fresh: "-c 1 -n 2000 -k 0 -t ping_mbulk" };

function rateOf(output: string, label: string): number {
  return median(
    output.split("\n").flatMap((line) => (line.startsWith(`${label} `) ? Number(line.split(" ")[1]) : [])),
  );
}

function reportCalls(report: Report, name: string, output: string): void {
  report.row(`${name}, a call on an open connection`, 1e6 / rateOf(output, "kept"), "µs");
  report.row(`${name}, a call on a new connection`, 1e6 / rateOf(output, "fresh"), "µs");
}

/** Compares calls between containers and their start with 0.6.0 and podman's bridge, and times the plan of a large cluster. */
export async function benchWorkloadNetwork(report: Report): Promise<void> {
  await using directory = await mkdtempDisposable("/var/tmp/muster-network-");
  const archive = makeRootArchive(directory.path);
  report.chapter("containers that call Redis by name, with one client; the median of five rounds");
  process.env["MUSTER_TEST_UNCOMPRESSED_DEB"] ??= await currentPackage();
  await measurePackage(report, "muster", archive, await currentPackage());
  await measurePackage(report, "muster 0.6.0", archive, await packReleased(directory.path));
  await measurePodman(
    report,
    runHere(directory.path, "unshare", "--net", "--mount", "--pid", "--fork", "--mount-proc"),
  );
  await measurePlans(report, directory.path);
}

async function measurePackage(report: Report, name: string, archive: string, deb: string): Promise<void> {
  await using stack = new AsyncDisposableStack();
  const hosts = await bootPackagedHosts(stack, { count: 2, deb });
  await hosts.put("h1", archive, "/srv");
  const box = (seconds: number) => ({
    image: "box",
    command: ["sleep", String(seconds)],
    container_port: 6379,
    memory: "128M",
  });
  const manifest = {
    images: { box: { kind: "container", file: "root.tar.gz" } },
    instances: { near: box(9001) },
    scaling_groups: { pool: { ...box(9004), size: 1, update: { min_healthy_s: 0 } } },
  };
  const apply = (document: object) =>
    `cd /srv; echo '${JSON.stringify(document)}' >m.json; muster apply -f m.json >/dev/null`;
  const pidOf = (seconds: number): string => `$(pgrep -nf '^sleep ${seconds}')`;
  const until = (seconds: number): string =>
    `timeout 60 sh -c "until pgrep -f '^sleep ${seconds}'; do sleep 0.01; done" >/dev/null`;
  // A group's instance must accept connections before its manifest is applied.
  const serving = [9001, 9004].map((seconds) => `${until(seconds)}; ${serverIn(pidOf(seconds))}`);
  await hosts.run("h1", `(${apply(manifest)}) & ${serving.join("; ")}; wait $!`);
  const [token] = /muster1\.\S+/.exec(await hosts.run("h1", "muster token create")) ?? [];
  await hosts.run("h2", `muster join ${token}`);
  await untilAlive(hosts, 2);
  await hosts.run("h1", apply({ instances: { far: { ...box(9002), host: "h2" } } }));
  await hosts.run("h2", `${until(9002)}; ${serverIn(pidOf(9002))}`);
  await hosts.run(
    "h1",
    `${apply({ instances: { client: { ...box(9003), host: "h1", uses: ["near", "far", "pool"] } } })}; ${until(9003)}`,
  );
  const addressOf = (target: string): string =>
    `$(awk '$2 == "${target}" { print $1 }' <(muster instances exec client -- cat /etc/hosts </dev/null))`;
  reportCalls(
    report,
    `${name}, one host`,
    await hosts.run("h1", callsFrom(pidOf(9003), addressOf("near"), CALLS)),
  );

  reportCalls(
    report,
    `${name}, one host, a group`,
    await hosts.run("h1", callsFrom(pidOf(9003), addressOf("pool"), CALLS)),
  );

  const large = { large: `-c 4 -n 200 -d ${MEGABYTE} -t set` };
  const across = await hosts.run("h1", callsFrom(pidOf(9003), addressOf("far"), { ...CALLS, ...large }));
  const [, path = "in clear text"] =
    /(WireGuard \(\S+\))/.exec(await hosts.run("h1", "muster doctor || true")) ?? [];
  reportCalls(report, `${name}, two hosts`, across);
  report.row(`${name}, two hosts, throughput, ${path}`, rateOf(across, "large"), "MB/s");

  const starts: number[] = [];
  for (let n = 0; n < STARTS; n += 1) {
    const create = apply({ instances: { [`further${n}`]: { ...box(9100 + n), host: "h1" } } });
    starts.push(
      Number(
        await hosts.run(
          "h1",
          `began=$(date +%s%N); ${create}; ${until(9100 + n)}; echo $(($(date +%s%N) - began))`,
        ),
      ),
    );
  }
  report.row(`${name}, from apply until a container's program runs, p50`, median(starts) / 1e6, "ms");
}

async function measurePodman(report: Report, run: Run): Promise<void> {
  const podman =
    "podman --runtime runc --root $PWD/root --runroot $PWD/run --tmpdir $PWD/tmp --events-backend none";
  const start = `${podman} run --detach --ulimit nofile=1024:1024 --ulimit nproc=1024:1024`;
  const inspect = (name: string, field: string): string =>
    `$(${podman} inspect --format '{{${field}}}' ${name})`;
  const output = await run(`mount -t tmpfs run /run; ip link set lo up
    ${podman} import --quiet root.tar.gz box >/dev/null
    for name in server client; do ${start} --name $name box sleep 9000 >/dev/null; done
    client=${inspect("client", ".State.Pid")} address=${inspect("server", ".NetworkSettings.IPAddress")}
    ${serverIn(inspect("server", ".State.Pid"))}; sleep 1
    ${callsFrom("$client", "$address", CALLS)}
    ${podman} rm --all --force --time 0 >/dev/null`);
  reportCalls(report, `${(await run("podman --version")).trim()}, one host`, output);
}

async function measurePlans(report: Report, directory: string): Promise<void> {
  report.chapter(
    `one container's release among ${HOSTS} modelled hosts and ${CONTAINERS} containers, each of which uses five`,
  );
  const network = new LargeNetwork(HOSTS, CONTAINERS);
  const times: number[] = [];
  const plans = () =>
    Array.from({ length: HOSTS }, (_, at) => {
      const beganMs = performance.now();
      const plan = network.planOf(at);
      times.push(performance.now() - beganMs);
      return plan;
    });
  const before = plans();
  network.start(10, "next");
  const changed = plans().filter((plan, at) => !isDeepStrictEqual(plan, before[at]));
  report.row("hosts whose rules change", changed.length, "");
  report.row("a host's plan, p50", median(times), "ms");
  report.row("a host's plan, the longest", Math.max(...times), "ms");
  const files = networkFilesOf(
    { plan: network.planOf(10), privateKey: keyOf(0), ended: { pending: [], all: [] } },
    "",
  );
  await writeFile(join(directory, "rules.nft"), files["rules.nft"] ?? "");
  const nanoseconds = await runHere(
    directory,
    "unshare",
    "--net",
  )(
    "ip link add muster-out type veth; nft --file rules.nft; began=$(date +%s%N); nft --file rules.nft; echo $(($(date +%s%N) - began))",
  );
  report.row("replacing a host's tables, outside the agent", Number(nanoseconds) / 1e6, "ms");
}
