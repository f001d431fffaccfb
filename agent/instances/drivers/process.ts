import { spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { access, chown, mkdir, open, readdir, readFile, rm, stat } from "node:fs/promises";
import { constants as system } from "node:os";
import { basename, join } from "node:path";
import type { Writable } from "node:stream";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";

import { Type, type Static } from "typebox";
import { Value } from "typebox/value";

import type { Log } from "#agent/ports/log.ts";
import type { InstanceUsage, SystemSetting } from "#agent/ports/instances.ts";
import { launcherOf } from "#agent/privileged/containers.ts";
import { OUTPUT_BYTES_MAX, variablesFor } from "#agent/programs/surroundings.ts";
import { runTool } from "#agent/programs/tool.ts";
import {
  currentBoot,
  identify,
  isAlive,
  isThisBoot,
  type ProcessIdentity,
} from "#agent/supervision/identity.ts";
import { boundOutput, endOfOutput, openOutput } from "#agent/supervision/output.ts";
import { readPidFile, writePidFile } from "#agent/supervision/pid-file.ts";
import { asUser, userOf, type SystemUser } from "#agent/supervision/users.ts";
import { fnv1a52 } from "#shared/registry/digest.ts";
import { hasKilledIn, joinGroups, removeGroups, type ControlGroups } from "./control-groups.ts";
import type { Ended, Launch, Limits, Printed, Runner, Seen, Up } from "./driver.ts";
import { mark } from "./mark.ts";
import { greedyIn } from "./memory.ts";
import { Ports } from "./ports.ts";
import { printedIn } from "./printed.ts";
import { offeredFor, variablesOf, wishedPort } from "./program.ts";
import { bytesUnder } from "./taken.ts";
import { usageOf } from "./usage.ts";

const LAUNCH_FILE = fileURLToPath(new URL("./launch.sh", import.meta.url));
const KEEP_FILE = "keep-output.sh";
const MIB = 1024 * 1024;
/** Interval between memory checks of instances that have no cgroup. */
const WATCH_EVERY_MS = 1000;
/**
 * Memory that a process without a cgroup may reserve beyond its limit, e.g. for 500 thread stacks. The kernel refuses
 * larger allocations.
 */
const RESERVE_KIB = 4 * 1024 * 1024;
const BEGUN_EVERY_MS = 10;
const BEGUN_TRIES = 200;

/** Persisted record of how an instance's process was started. */
const Started = Type.Object({
  run: Type.Integer(),
  memory: Type.Integer(),
  vcpus: Type.Integer(),
  port: Type.Integer(),
  /** The instance's cgroup directories, if any. */
  groups: Type.Array(Type.String()),
  /** Not recorded by agents before 0.3.0. */
  boot: Type.Optional(Type.String()),
});
type Started = Readonly<Static<typeof Started>>;

interface Known {
  readonly identity: ProcessIdentity;
  readonly started: Started;
}

interface Deps {
  readonly log: Log;
  readonly uptimeMs: () => number;
  /** Kills all processes of an instance; see fence.sh. */
  readonly end: (uuid: string) => Promise<void>;
  /** Called when an instance exits; immediately if this agent run started it. */
  readonly onEnd: (uuid: string) => void;
}

interface Options {
  /** Contains one subdirectory per instance. */
  readonly folder: string;
  readonly systems: readonly SystemSetting[];
  readonly ports?: Ports;
  /** Null if cgroups are unavailable, in which case only per-process memory is limited. */
  readonly groups: ControlGroups | null;
}

/** Runs programs on this host, each in its own session with its configured user, directory and limits. */
export class ProcessDriver implements Runner {
  readonly kind = "process";
  readonly #deps: Deps;
  readonly #options: Options;
  readonly #known = new Map<string, Known>();
  readonly #ports: Ports;
  #watching: NodeJS.Timeout | null = null;

  constructor(deps: Deps, options: Options) {
    this.#deps = deps;
    this.#options = options;
    this.#ports = options.ports ?? new Ports();
  }

  async known(): Promise<readonly string[]> {
    const names = await readdir(this.#options.folder).catch(() => []);
    const known = await Promise.all(names.map(async (uuid) => ((await this.#find(uuid)) ? [uuid] : [])));
    return known.flat();
  }

  async see(uuid: string): Promise<Seen> {
    const known = await this.#find(uuid);
    if (known === null) return { state: "absent" };
    const { run: ran, memory, vcpus, port, boot = known.identity.bootId } = known.started;
    if (isAlive(known.identity)) return { state: "up", run: ran, memory, vcpus, port };
    // Ignore the exit code after a reboot: a host shutdown stops all programs, and most then exit with 0.
    if (!isThisBoot(boot)) return { state: "ended", run: ran, well: false, why: "its host was restarted" };
    const code = (await readFile(this.#path(uuid, "exit"), "utf8").catch(() => "")).trim();
    const isAsked = await access(this.#path(uuid, "asked")).then(
      () => true,
      () => false,
    );
    if (isAsked) return { state: "ended", run: ran, well: false, why: "it was asked to end" };
    const said = await endOfOutput(join(this.#options.folder, uuid));
    const reason = await readFile(this.#path(uuid, "reason"), "utf8").catch(() => null);
    if (reason !== null) return { state: "ended", run: ran, well: true, why: reason || "it was ended", said };
    if (code === "") return { state: "ended", run: ran, well: false, why: "it was killed", said };
    const at = Math.round((await stat(this.#path(uuid, "exit"))).mtimeMs);
    const end = endOf(Number(code));
    const isGreedy =
      end.code === undefined &&
      (existsSync(this.#path(uuid, "greedy")) || (await hasKilledIn(known.started.groups)));
    const why = isGreedy ? `it took more than ${memory} MiB of memory` : end.why;
    return { state: "ended", run: ran, well: code === "0", ...end, why, at, said };
  }

  async start(launch: Launch): Promise<Up> {
    const { uuid, memory, vcpus, home, untilMs } = launch;
    const { folder, systems, groups } = this.#options;
    const offered = await offeredFor(launch, systems);
    const user = await userOf(offered.user);
    if (user !== null) await give(user, offered.user ?? "", launch);

    await this.forget(uuid);
    await mkdir(join(folder, uuid), { recursive: true, mode: 0o700 });
    const limits = { memory, vcpus };
    const port = wishedPort(launch) ?? (await this.#ports.take(uuid));
    // During a migration another agent on this host may run the same VM, so the cgroup name is per agent.
    const group = launch.program === undefined ? uuid : `${uuid}.${fnv1a52(folder).toString(36)}`;
    const made = groups === null ? [] : await groups.make(group, limits);
    await using output = await openOutput(join(folder, uuid));
    await using exit = await open(this.#path(uuid, "exit"), "w", 0o600);
    const until = untilMs === null ? "-" : String(Math.floor(untilMs / 1000));
    const perProcess = groups === null ? String(memory * 1024 + RESERVE_KIB) : "-";
    const launcher = [LAUNCH_FILE, until, perProcess, join(folder, uuid), String(OUTPUT_BYTES_MAX.hosted)];
    const told = variablesOf(launch, { folder: join(folder, uuid), port });
    const own = { command: offered.command(port), variables: told };
    const container = launch.program?.container;
    const { command, variables } = container === undefined ? own : launcherOf(container, own, null);
    const program = [...(user === null ? [] : asUser(user)), ...command];
    const child = spawn("bash", [...launcher, ...program], {
      cwd: home,
      detached: true,
      stdio: ["ignore", output.fd, output.fd, exit.fd, "pipe"],
      env: variablesFor("hosted", { ...variables, MUSTER_INSTANCE: join(folder, uuid) }),
    });
    const go = child.stdio[4] as Writable;
    go.on("error", () => undefined); // The child has already exited, which `inspect` detects.
    child.unref();
    child.once("exit", () => this.#deps.onEnd(uuid));
    const identity = await identityOf(child);
    const started: Started = { run: launch.run, ...limits, port, groups: [...made], boot: currentBoot() };
    try {
      await joinGroups(made, identity.pid);
      if (untilMs !== null && this.#deps.uptimeMs() >= untilMs)
        throw new Error("its lease has ended meanwhile");
      writeFileSync(this.#path(uuid, "groups"), made.map((path) => `${path}\n`).join(""), { mode: 0o600 });
      writeFileSync(this.#path(uuid, "started.json"), JSON.stringify(started), { mode: 0o600 });
      writePidFile(join(folder, uuid), identity);
    } catch (error) {
      go.destroy(); // The launcher exits when the pipe closes without a start signal.
      throw error;
    }
    this.#known.set(uuid, { identity, started });
    this.#watch(started);
    go.end("go\n");
    return { state: "up", run: launch.run, ...limits, port };
  }

  async ownerOf(_of: unknown, user: string | null): Promise<{ readonly uid: number }> {
    return { uid: (await userOf(user))?.uid ?? process.getuid?.() ?? 0 };
  }

  printed(uuid: string, after: string | null): Promise<Printed> {
    return printedIn(join(this.#options.folder, uuid), after);
  }

  async ask(uuid: string): Promise<void> {
    const known = await this.#find(uuid);
    if (known === null || !isAlive(known.identity)) return;
    mark(this.#path(uuid, "asked"));
    await untilBegun(known.identity.pid);
    try {
      process.kill(-known.identity.pid, "SIGTERM");
    } catch {
      // The process has already exited.
    }
  }

  async kill(uuid: string): Promise<void> {
    const known = await this.#find(uuid);
    if (known === null) return;
    if (isAlive(known.identity)) mark(this.#path(uuid, "asked"));
    await this.#deps.end(uuid);
  }

  async end(uuid: string, why: string): Promise<void> {
    const known = await this.#find(uuid);
    if (known === null || !isAlive(known.identity)) return;
    mark(this.#path(uuid, "reason"), why);
    await this.#deps.end(uuid);
  }

  taken(_: string, folder: string): Promise<number> {
    return bytesUnder(folder);
  }

  async limit(uuid: string, { memory, vcpus }: Limits): Promise<boolean> {
    const known = await this.#find(uuid);
    const { groups } = this.#options;
    const [group] = known?.started.groups ?? [];
    if (known === null || groups === null || group === undefined) return false;
    await groups.make(basename(group), { memory, vcpus });
    const started = { ...known.started, memory, vcpus };
    writeFileSync(this.#path(uuid, "started.json"), JSON.stringify(started), { mode: 0o600 });
    this.#known.set(uuid, { ...known, started });
    return true;
  }

  async usage(): Promise<readonly InstanceUsage[]> {
    const running = [...this.#known].filter(([, { identity }]) => isAlive(identity));
    // Instances started by an agent before 0.3.0 write directly to the log file, so its size is capped here.
    for (const [uuid] of running)
      await boundOutput(join(this.#options.folder, uuid)).catch((err: unknown) =>
        this.#deps.log.warn({ err, instance: uuid }, "failed to cap the output log of an instance"),
      );
    return usageOf(
      running.map(([uuid, { identity, started }]) => ({ uuid, pid: identity.pid, groups: started.groups })),
    );
  }

  async forget(uuid: string): Promise<void> {
    const known = await this.#find(uuid);
    this.#known.delete(uuid);
    this.#ports.giveBack(uuid);
    if (known !== null) await removeGroups(known.started.groups);
    for (const name of ["muster.pid", "started.json", "asked", "exit", "groups", "greedy", "reason"])
      await rm(this.#path(uuid, name), { force: true });
  }

  async remove(uuid: string): Promise<void> {
    await this.forget(uuid);
    await rm(join(this.#options.folder, uuid), { recursive: true, force: true });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    // Instances keep running when the agent stops.
    if (this.#watching !== null) clearInterval(this.#watching);
  }

  /** Starts polling memory usage if the instance has no cgroup to enforce its limit. */
  #watch({ groups }: Started): void {
    if (groups.length === 0)
      this.#watching ??= setInterval(
        () => void this.#holdToMemory().catch(() => undefined),
        WATCH_EVERY_MS,
      ).unref();
  }

  async #holdToMemory(): Promise<void> {
    const free = [...this.#known].filter(
      ([, { identity, started }]) => started.groups.length === 0 && isAlive(identity),
    );
    const uuids = new Map(free.map(([uuid, { identity }]) => [identity.pid, uuid]));
    const most = new Map(free.map(([, { identity, started }]) => [identity.pid, started.memory * MIB]));
    for (const { pid, session } of await greedyIn(most)) {
      mark(this.#path(uuids.get(session) ?? "", "greedy"));
      process.kill(pid, "SIGKILL");
    }
  }

  #path(uuid: string, name: string): string {
    return join(this.#options.folder, uuid, name);
  }

  async #find(uuid: string): Promise<Known | null> {
    const known = this.#known.get(uuid);
    if (known !== undefined) return known;
    const identity = await readPidFile(join(this.#options.folder, uuid)).catch(() => null);
    if (identity === null) return null;
    try {
      const text = readFileSync(this.#path(uuid, "started.json"), "utf8");
      const found = { identity, started: Value.Parse(Started, JSON.parse(text)) };
      this.#known.set(uuid, found);
      this.#ports.keep(uuid, found.started.port);
      this.#watch(found.started);
      return found;
    } catch {
      // The record was torn by a power loss, so the process is gone. Any survivor is found by `MUSTER_INSTANCE`.
      return null;
    }
  }
}

/** Waits briefly for the launcher to execute the program, because a signal sent earlier would be lost. */
async function untilBegun(pid: number): Promise<void> {
  for (let tries = 0; tries < BEGUN_TRIES; tries += 1) {
    const children = await readFile(`/proc/${pid}/task/${pid}/children`, "utf8").catch(() => null);
    if (children === null) return;
    for (const child of children.split(" ").filter((one) => one !== "")) {
      const line = await readFile(`/proc/${child}/cmdline`, "utf8").catch(() => "");
      if (line !== "" && !line.includes(LAUNCH_FILE) && !line.includes(KEEP_FILE)) return;
    }
    await sleep(BEGUN_EVERY_MS);
  }
}

/** Rejects with the spawn error if the process could not be started. */
async function identityOf(child: ChildProcess): Promise<ProcessIdentity> {
  if (child.pid === undefined) {
    const [error] = (await once(child, "error")) as [Error];
    throw error;
  }
  const identity = identify(child.pid);
  if (identity === null) throw new Error("it ended at once");
  return identity;
}

/** Gives the user ownership of the instance's home and disks. Rejects if the user cannot write to the home. */
async function give(user: SystemUser, name: string, { home, disks }: Launch): Promise<void> {
  for (const path of [home, ...disks.map((disk) => disk.path)]) await chown(path, user.uid, user.gid);
  await runTool([...asUser(user), "test", "-w", home]).catch(() => {
    throw new Error(
      `the user ${name} cannot reach ${home}; set instances_path to a folder that it can reach`,
    );
  });
}

/** Interprets a shell exit code, in which 128 + N means signal N. */
function endOf(code: number): Pick<Ended, "why" | "code"> {
  const signal = Object.entries(system.signals).find(([, number]) => number === code - 128)?.[0];
  return signal === undefined
    ? { why: `it ended with exit code ${code}`, code }
    : { why: `it was ended by ${signal}` };
}
