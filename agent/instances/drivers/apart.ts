import { access, mkdir, readdir, readFile, rm, stat } from "node:fs/promises";
import { basename, dirname, join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";

import { Type, type Static } from "typebox";
import { Value } from "typebox/value";

import { writeWhole } from "#agent/files/whole-file.ts";
import type { InstanceUsage, SystemSetting } from "#agent/ports/instances.ts";
import { currentBoot, identify, isAlive, isThisBoot } from "#agent/supervision/identity.ts";
import { whyNotShareable } from "#agent/supervision/isolation.ts";
import { endOfOutput, outputIn } from "#agent/supervision/output.ts";
import type { Privileged } from "#agent/supervision/privileged.ts";
import { howEnded } from "#agent/supervision/running.ts";
import { isUnder } from "#shared/lib/paths.ts";
import type { Ended, Launch, Limits, Owner, Printed, Runner, Seen, Up } from "./driver.ts";
import { mark } from "./mark.ts";
import type { Ports } from "./ports.ts";
import { offeredFor, variablesOf, wishedPort } from "./program.ts";
import { UnitTraffic } from "./unit-traffic.ts";
import { usageOf, type Measured } from "./usage.ts";

const BEGIN_FILE = fileURLToPath(new URL("./begin.sh", import.meta.url));
const GROUPS = "/sys/fs/cgroup";
const LOOK_EVERY_MS = 250;
const KILL_MS_MAX = 10_000;
const KILLED_EVERY_MS = 50;

/** Persisted record of how an instance's unit was started. */
const Started = Type.Object({
  run: Type.Integer(),
  memory: Type.Integer(),
  vcpus: Type.Integer(),
  port: Type.Integer(),
  pid: Type.Integer(),
  startTicks: Type.String(),
  bootId: Type.String(),
  boot: Type.String(),
  folders: Type.Array(Type.Object({ path: Type.String(), names: Type.Array(Type.String()) })),
});
type Started = Readonly<Static<typeof Started>>;

interface Deps {
  readonly privileged: Privileged;
  /** Fallback runner for instances that cannot be isolated or that were already running without isolation. */
  readonly beside: Runner;
  readonly ports: Ports;
  readonly onEnd: (uuid: string) => void;
}

interface Options {
  /** Contains one subdirectory per instance. */
  readonly folder: string;
  /** Directory for the home directories and disks that are local to this host. */
  readonly local: string;
  readonly systems: readonly SystemSetting[];
  /** Per-instance quota in MiB for files other than disks. Unlimited if 0 or omitted. */
  readonly homeMb?: number;
}

/**
 * Runs programs as systemd units, each under its own user, with access to its own directory and none of the agent's
 * files.
 */
export class ApartDriver implements Runner {
  readonly kind = "process";
  readonly #deps: Deps;
  readonly #options: Options;
  readonly #known = new Map<string, Started>();
  readonly #ended = new Map<string, Ended>();
  /** Instances whose directories the agent has reclaimed from the unit's user. */
  readonly #cleared = new Set<string>();
  readonly #traffic = new UnitTraffic();
  readonly #over = new AbortController();

  constructor(deps: Deps, options: Options) {
    this.#deps = deps;
    this.#options = options;
  }

  async known(): Promise<readonly string[]> {
    const names = await readdir(this.#options.folder).catch(() => []);
    const own = await Promise.all(names.map(async (uuid) => ((await this.#find(uuid)) ? [uuid] : [])));
    return [...new Set([...own.flat(), ...(await this.#deps.beside.known())])];
  }

  async see(uuid: string): Promise<Seen> {
    const started = await this.#find(uuid);
    if (started === null) return this.#deps.beside.see(uuid);
    const { run, memory, vcpus, port } = started;
    if (isAlive(started)) return { state: "up", run, memory, vcpus, port };
    const known = this.#ended.get(uuid);
    if (known !== undefined) return known;
    const ended: Ended = { state: "ended", run, ...(await this.#endOf(uuid, started)) };
    this.#ended.set(uuid, ended);
    return ended;
  }

  async start(launch: Launch): Promise<Up> {
    const { uuid, run, memory, vcpus, home, disks, untilMs } = launch;
    const { privileged, beside, ports } = this.#deps;
    const { folder, local, systems, homeMb = 0 } = this.#options;
    const { command, user } = await offeredFor(launch, systems);
    const own = dirname(home);
    if (!(await this.#runsApart(home, user, launch.program !== undefined))) return beside.start(launch);

    await this.#drop(uuid);
    await mkdir(join(folder, uuid), { recursive: true, mode: 0o700 });
    const port = wishedPort(launch) ?? (await ports.take(uuid));
    const [files, volumes] = launch.form === "volume" ? [[], disks] : [disks, []];
    const folders = [{ path: own, names: [basename(home), ...files.map(({ path }) => basename(path))] }];
    const isLocal = isUnder(own, local);
    if (untilMs !== null) await privileged({ do: "fence", unit: "fence-instances", folder });
    const until = untilMs === null ? "-" : String(Math.floor(untilMs / 1000));
    const { isMachine, container } = launch.program ?? {};
    const { pid = 0 } = await privileged({
      do: "start",
      unit: unitOf(uuid),
      command: [...(container ? [] : ["/bin/sh", BEGIN_FILE, until]), ...command(port)],
      workDir: home,
      folders,
      variables: variablesOf(launch, { folder: join(folder, uuid), port }),
      limits: { memory, vcpus },
      ...(isMachine && { isMachine }),
      ...(container && { container }),
      ...(volumes.length > 0 && { volumes: volumes.map(({ path }) => path) }),
      room: homeMb === 0 || !isLocal ? 0 : files.reduce((sum, { size }) => sum + size, homeMb),
    });
    // The process may already have exited.
    const boot = currentBoot();
    const identity = identify(pid) ?? { pid, startTicks: "", bootId: boot };
    // Never reclaim shared directories: by then the instance may be running on another host as the same user.
    const started = { run, memory, vcpus, port, ...identity, boot, folders: isLocal ? folders : [] };
    await this.#note(uuid, started);
    this.#watch(uuid, started);
    return { state: "up", run, memory, vcpus, port };
  }

  async ownerOf(of: Pick<Launch, "uuid" | "home">, user: string | null): Promise<Owner> {
    return (await this.#runsApart(of.home, user, true))
      ? { unit: unitOf(of.uuid) }
      : this.#deps.beside.ownerOf(of, user);
  }

  /**
   * Returns whether to isolate an instance. On shared storage, plain programs run as the agent's user for
   * compatibility; VMs and containers do not.
   */
  async #runsApart(home: string, user: string | null, isGuest: boolean): Promise<boolean> {
    const own = dirname(home);
    return (
      user === null &&
      (isGuest || isUnder(own, this.#options.local)) &&
      (await whyNotShareable([{ path: own }])) === null
    );
  }

  async printed(uuid: string, after: string | null): Promise<Printed> {
    const { privileged, beside } = this.#deps;
    const known = await this.#find(uuid);
    if (known === null) return beside.printed(uuid, after);
    const from = after ?? "";
    const { output = "", cursor = from } = await privileged({ do: "tell", unit: unitOf(uuid), after: from });
    return { data: Buffer.from(output), next: cursor };
  }

  async ask(uuid: string): Promise<void> {
    const started = await this.#find(uuid);
    if (started === null) return this.#deps.beside.ask(uuid);
    if (!isAlive(started)) return;
    mark(this.#path(uuid, "asked"));
    await this.#deps.privileged({ do: "signal", unit: unitOf(uuid), signal: "SIGTERM" });
  }

  async kill(uuid: string): Promise<void> {
    const { privileged, beside } = this.#deps;
    const started = await this.#find(uuid);
    if (started === null) return beside.kill(uuid);
    if (this.#cleared.has(uuid)) return;
    // Record the exit status first, because cleaning up the unit discards it.
    if (isAlive(started)) mark(this.#path(uuid, "asked"));
    else await this.see(uuid);
    const unit = unitOf(uuid);
    await privileged({ do: "signal", unit, signal: "SIGKILL" });
    const lateMs = performance.now() + KILL_MS_MAX;
    while ((await privileged({ do: "take", unit, folders: started.folders })).pid !== undefined) {
      if (performance.now() > lateMs) throw new Error("its processes do not end");
      await sleep(KILLED_EVERY_MS);
    }
    this.#cleared.add(uuid);
  }

  async end(uuid: string, why: string): Promise<void> {
    const started = await this.#find(uuid);
    if (started === null) return this.#deps.beside.end(uuid, why);
    if (!isAlive(started)) return;
    mark(this.#path(uuid, "reason"), why);
    await this.#deps.privileged({ do: "signal", unit: unitOf(uuid), signal: "SIGKILL" });
  }

  async taken(uuid: string, folder: string): Promise<number> {
    const started = await this.#find(uuid);
    if (started === null) return this.#deps.beside.taken(uuid, folder);
    const { folders } = started;
    return (await this.#deps.privileged({ do: "weigh", unit: unitOf(uuid), folders })).bytes ?? 0;
  }

  async limit(uuid: string, limits: Limits): Promise<boolean> {
    const started = await this.#find(uuid);
    if (started === null) return this.#deps.beside.limit(uuid, limits);
    const { memory, vcpus } = limits;
    await this.#deps.privileged({ do: "limit", unit: unitOf(uuid), limits: { memory, vcpus } });
    await this.#note(uuid, { ...started, memory, vcpus });
    return true;
  }

  async usage(): Promise<readonly InstanceUsage[]> {
    const running: Measured[] = [];
    for (const [uuid, started] of this.#known) {
      if (!isAlive(started)) continue;
      const told = await readFile(`/proc/${started.pid}/cgroup`, "utf8").catch(() => "");
      const [, group = ""] = /^0::(\/.+)$/m.exec(told) ?? [];
      running.push({ uuid, pid: started.pid, groups: group === "" ? [] : [join(GROUPS, group)] });
    }
    const traffic = await this.#traffic.of(running.map(({ uuid }) => serviceOf(uuid)));
    const own = (await usageOf(running)).map((one) => ({ ...one, ...traffic.get(serviceOf(one.uuid)) }));
    return [...own, ...(await this.#deps.beside.usage())];
  }

  async forget(uuid: string): Promise<void> {
    const started = await this.#find(uuid);
    if (started !== null)
      await this.#deps.privileged({ do: "take", unit: unitOf(uuid), folders: started.folders, forget: true });
    await this.#drop(uuid);
  }

  async remove(uuid: string): Promise<void> {
    await this.forget(uuid);
    await this.#deps.beside.remove(uuid);
  }

  async #drop(uuid: string): Promise<void> {
    this.#known.delete(uuid);
    this.#ended.delete(uuid);
    this.#cleared.delete(uuid);
    this.#deps.ports.giveBack(uuid);
    await this.#deps.beside.forget(uuid);
    for (const name of ["apart.json", "reason"]) await rm(this.#path(uuid, name), { force: true });
  }

  /** Stops monitoring and leaves the instances running. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.#over.abort();
    await this.#deps.beside[Symbol.asyncDispose]();
  }

  #path(uuid: string, name: string): string {
    return join(this.#options.folder, uuid, name);
  }

  async #note(uuid: string, started: Started): Promise<void> {
    await writeWhole(this.#path(uuid, "apart.json"), JSON.stringify(started), 0o600);
    this.#known.set(uuid, started);
  }

  async #find(uuid: string): Promise<Started | null> {
    const known = this.#known.get(uuid);
    if (known !== undefined) return known;
    const text = await readFile(this.#path(uuid, "apart.json"), "utf8").catch(() => null);
    if (text === null) return null;
    try {
      const found = Value.Parse(Started, JSON.parse(text));
      this.#known.set(uuid, found);
      this.#deps.ports.keep(uuid, found.port);
      this.#watch(uuid, found);
      return found;
    } catch {
      // Ignore a corrupt record. If the instance is running, it is killed when its lease expires and then restarted.
      return null;
    }
  }

  async #endOf(uuid: string, started: Started): Promise<Omit<Ended, "state" | "run">> {
    if (!isThisBoot(started.boot)) return { well: false, why: "its host was restarted" };
    const folder = join(this.#options.folder, uuid);
    const how = await howEnded(folder, unitOf(uuid), this.#deps.privileged);
    const isAsked = await access(this.#path(uuid, "asked")).then(
      () => true,
      () => false,
    );
    if (isAsked) return { well: false, why: "it was asked to end" };
    const said = await endOfOutput(folder);
    const reason = await readFile(this.#path(uuid, "reason"), "utf8").catch(() => null);
    if (reason !== null) return { well: true, why: reason || "it was ended", said };
    const at = Math.round((await stat(outputIn(folder))).mtimeMs);
    const [, code] = /^exit code (\d+)$/.exec(how) ?? [];
    if (code === undefined) return { well: false, why: `it was ended by ${how}`, at, said };
    return { well: code === "0", why: `it ended with ${how}`, code: Number(code), at, said };
  }

  /** Polls for the process's exit. It is not a child of the agent, so there is no exit event. */
  #watch(uuid: string, started: Started): void {
    const { signal } = this.#over;
    const watch = async (): Promise<void> => {
      while (isAlive(started)) await sleep(LOOK_EVERY_MS, undefined, { signal, ref: false });
      this.#deps.onEnd(uuid);
    };
    watch().catch(() => undefined); // Aborted at agent shutdown.
  }
}

const unitOf = (uuid: string): string => `instance-${uuid}`;
const serviceOf = (uuid: string): string => `muster-${unitOf(uuid)}.service`;
