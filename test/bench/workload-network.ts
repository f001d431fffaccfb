import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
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
const ROUNDS = 11;
const MEGABYTE = 1_000_000;
/** With both ends on one core, a call's time is its work, and not that of waking another core. */
const PINNED = "taskset --cpu-list 0";

type Run = (script: string) => Promise<string>;
const runHere =
  (cwd: string, ...launcher: readonly string[]): Run =>
  async (script) =>
    (await promisify(execFile)("env", [...launcher, "bash", "-ec", script], { cwd })).stdout;

interface Measurement {
  readonly what: string;
  readonly unit: string;
  readonly take: (round: number) => Promise<number>;
}

/** The host's Redis runs in the containers' networks, so that all products carry the same calls. */
const serverIn = (pid: string): string =>
  `${PINNED} nsenter --net --target ${pid} redis-server --daemonize yes --protected-mode no --save '' >/dev/null`;

/** Returns the requests per second from a container to an address. */
async function rateOf(run: Run, pid: string, address: string, flags: string): Promise<number> {
  const benchmark = `${PINNED} nsenter --net --target ${pid} redis-benchmark -h ${address} --csv ${flags}`;
  return Number(await run(`${benchmark} 2>/dev/null | tail -n 1 | cut -d '"' -f 4`));
}

function callsOf(name: string, run: Run, pid: string, address: string): Measurement[] {
  return Object.entries({ "an open": "-n 4000", "a new": "-n 800 -k 0" }).map(([connection, flags]) => ({
    what: `${name}, a call on ${connection} connection`,
    unit: "µs",
    take: async () => 1e6 / (await rateOf(run, pid, address, `-c 1 -t ping_mbulk ${flags}`)),
  }));
}

/** Compares calls between containers and their start with 0.6.0 and podman's bridge, and times the plan of a large cluster. */
export async function benchWorkloadNetwork(report: Report): Promise<void> {
  await using directory = await mkdtempDisposable("/var/tmp/muster-network-");
  await measureProducts(report, directory.path);
  await measurePlans(report, directory.path);
}

async function measureProducts(report: Report, directory: string): Promise<void> {
  await using stack = new AsyncDisposableStack();
  const archive = makeRootArchive(directory);
  report.chapter(
    `containers that call Redis by name, with one client; the median of ${ROUNDS} rounds, taken in turns`,
  );
  process.env["MUSTER_TEST_UNCOMPRESSED_DEB"] ??= await currentPackage();
  const [current, former] = await Promise.all([
    currentPackage().then((deb) => startPackage(stack, "muster", archive, deb)),
    packReleased(directory).then((deb) => startPackage(stack, "muster 0.6.0", archive, deb)),
  ]);
  const calls = [...current.calls, ...former.calls, ...(await startPodman(stack, directory))];
  for (const measurements of [calls, [current.start, former.start]]) {
    const values = new Map(measurements.map((one) => [one, [] as number[]]));
    for (let round = 0; round < ROUNDS; round += 1)
      for (const [{ take }, taken] of values) taken.push(await take(round));
    for (const [{ what, unit }, taken] of values) report.row(what, median(taken), unit);
  }
}

async function startPackage(stack: AsyncDisposableStack, name: string, archive: string, deb: string) {
  const hosts = await bootPackagedHosts(stack, { count: 2, deb });
  const run: Run = (script) => hosts.run("h1", script);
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
  await run(`(${apply(manifest)}) & ${serving.join("; ")}; wait $!`);
  const [token] = /muster1\.\S+/.exec(await run("muster token create")) ?? [];
  await hosts.run("h2", `muster join ${token}`);
  await untilAlive(hosts, 2);
  const client = { ...box(9003), host: "h1", uses: ["near", "far", "pool"] };
  await run(`${apply({ instances: { far: { ...box(9002), host: "h2" }, client } })}; ${until(9003)}`);
  await hosts.run("h2", `${until(9002)}; ${serverIn(pidOf(9002))}`);
  const names = await run("muster instances exec client -- cat /etc/hosts </dev/null");
  const addressOf = (target: string): string => new RegExp(`^(\\S+) ${target}$`, "m").exec(names)?.[1] ?? "";
  const [, path = "in clear text"] = /(WireGuard \(\S+\))/.exec(await run("muster doctor || true")) ?? [];
  const calls: Measurement[] = [
    ...callsOf(`${name}, one host`, run, pidOf(9003), addressOf("near")),
    ...callsOf(`${name}, one host, a group`, run, pidOf(9003), addressOf("pool")),
    ...callsOf(`${name}, two hosts`, run, pidOf(9003), addressOf("far")),
    {
      what: `${name}, two hosts, throughput, ${path}`,
      unit: "MB/s",
      take: () => rateOf(run, pidOf(9003), addressOf("far"), `-c 4 -n 40 -d ${MEGABYTE} -t set`),
    },
  ];
  const start: Measurement = {
    what: `${name}, from apply until a container's program runs`,
    unit: "ms",
    async take(n) {
      const create = apply({ instances: { [`further${n}`]: { ...box(9100 + n), host: "h1" } } });
      return (
        Number(
          await run(`began=$(date +%s%N); ${create}; ${until(9100 + n)}; echo $(($(date +%s%N) - began))`),
        ) / 1e6
      );
    },
  };
  return { calls, start };
}

async function startPodman(stack: AsyncDisposableStack, directory: string): Promise<Measurement[]> {
  const namespaces = ["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"];
  const setup = "mount -t tmpfs run /run; ip link set lo up; echo; exec sleep infinity";
  const holder = spawn("unshare", [...namespaces, "sh", "-ec", setup], {
    stdio: ["ignore", "pipe", "inherit"],
  });
  stack.defer(() => void holder.kill("SIGKILL"));
  await once(holder.stdout, "data", { signal: AbortSignal.timeout(10_000) });
  const at = `/proc/${holder.pid}/ns`;
  const entering = ["nsenter", `--net=${at}/net`, `--mount=${at}/mnt`, `--pid=${at}/pid_for_children`];
  const run = runHere(directory, ...entering, "env", `--chdir=${directory}`);
  const podman =
    "podman --runtime runc --root $PWD/root --runroot $PWD/run --tmpdir $PWD/tmp --events-backend none";
  const start = `${podman} run --detach --ulimit nofile=1024:1024 --ulimit nproc=1024:1024`;
  const inspect = async (name: string, field: string): Promise<string> =>
    (await run(`${podman} inspect --format '{{${field}}}' ${name}`)).trim();
  stack.defer(async () => {
    await run(`${podman} rm --all --force --time 0`);
  });
  await run(`${podman} import --quiet root.tar.gz box
    for name in server client; do ${start} --name $name box sleep 9000; done >/dev/null`);
  await run(serverIn(await inspect("server", ".State.Pid")));
  const [pid, address] = [
    await inspect("client", ".State.Pid"),
    await inspect("server", ".NetworkSettings.IPAddress"),
  ];
  return callsOf("podman, one host", run, pid, address);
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
