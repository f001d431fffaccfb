import { mkdir, readdir, readFile, rm, stat, writeFile } from "node:fs/promises";
import { basename, dirname, join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";

import { Type, type Static } from "typebox";
import { Value } from "typebox/value";

import { ProcessTrees } from "#agent/host/supervision/process-tree.ts";
import { Loop } from "#agent/lib/clock/loop.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import { writeFileAtomic } from "#agent/lib/files/atomic-write.ts";
import { FurtherPorts, HOST_RESTARTED } from "#shared/model/instance-reports.ts";
import { ALL_START_DEFAULTS, StartDefaultNames } from "#shared/model/start-defaults.ts";
import type { InstanceUsage, ImageSetting } from "#agent/ports/instances.ts";
import { describeExit } from "#agent/host/supervision/process-exit.ts";
import { currentBoot, identify, isAlive, isThisBoot } from "#agent/host/supervision/process-identity.ts";
import { whyNotShareable } from "#agent/host/supervision/shareable-directories.ts";
import { readOutputTail, outputLogPath } from "#agent/host/supervision/output-log.ts";
import type { Privileged } from "#agent/host/supervision/root-helper-client.ts";
import { collectUnitExit } from "#agent/host/supervision/start-or-adopt-process.ts";
import { isUnder } from "#shared/lib/file-path-checks.ts";
import type {
  CheckConnection,
  ExitedStatus,
  LaunchSpec,
  Limits,
  Owner,
  OutputChunk,
  Runner,
  DriverStatus,
  RunningStatus,
} from "./driver-interface.ts";
import { writeStopMarker } from "./stop-marker.ts";
import type { InstancePortAllocator } from "./port-allocator.ts";
import { resolveProgram, instanceEnvironment, ownVariables } from "./program-environment.ts";
import { UnitTraffic } from "./systemd-network-usage.ts";
import { usageOf, type UsageTarget } from "./resource-usage.ts";
import { exists } from "./file-exists.ts";
import { SECRETS_MOUNT_POINT, type SharedDirectory } from "#agent/ports/privileged.ts";
import { attachContainer } from "./container/own-network.ts";
import { Delivery } from "./delivered-secrets.ts";
import { runningStatusOf } from "./running-status.ts";
import { hasMemoryController, MEMORY_POLL_MS, outOfMemoryReason } from "./memory-limits.ts";
import { defaultsOfUnit, missingDefaultsOf } from "./missing-defaults.ts";
import { findOverMemoryLimit } from "./process-stats.ts";
import { ProgramChecks } from "./program-checks.ts";
import { pauseUnit, type PauseOptions, type WritePause } from "./write-pause.ts";
import { isOnDevice } from "./driver-interface.ts";

const BEGIN_FILE = fileURLToPath(new URL("./begin.sh", import.meta.url));
const CGROUP_ROOT = "/sys/fs/cgroup";
const LIVENESS_POLL_MS = 250;
const KILL_TIMEOUT_MS = 10_000;
const KILL_POLL_MS = 50;
/** Marks that a unit may be running although it has no start record, because its start was interrupted. */
const START_MARKER = "unit-requested";
const OUT_OF_MEMORY_MARKER = "out-of-memory";

/** Persisted record of how an instance's unit was started. */
const StartRecord = Type.Object({
  run: Type.Integer(),
  memory: Type.Integer(),
  vcpus: Type.Number(),
  port: Type.Integer(),
  furtherPorts: Type.Optional(FurtherPorts),
  address: Type.Optional(Type.String()),
  pid: Type.Integer(),
  startTicks: Type.String(),
  bootId: Type.String(),
  boot: Type.String(),
  folders: Type.Array(Type.Object({ path: Type.String(), names: Type.Array(Type.String()) })),
  delivery: Type.Optional(Delivery),
  defaults: Type.Optional(StartDefaultNames),
  /** See `defaultsOfUnit`. */
  enforcesMemory: Type.Optional(Type.Literal(true)),
});
type StartRecord = Readonly<Static<typeof StartRecord>>;

interface Deps {
  readonly clock: Clock;
  readonly log: Log;
  readonly privileged: Privileged;
  /** Fallback runner for instances that cannot be isolated or that were already running without isolation. */
  readonly unisolated: Runner;
  readonly ports: InstancePortAllocator;
  readonly onEnd: (uuid: string) => void;
}

interface Options {
  /** Contains one subdirectory per instance. */
  readonly directory: string;
  /** Directory for the home directories and disks that are local to this host. */
  readonly local: string;
  readonly imageSettings: readonly ImageSetting[];
  /** Per-instance quota in MiB for files other than disks. Unlimited if 0 or omitted. */
  readonly homeMb?: number;
}

/** Runs programs as systemd units, each with its own user and directory and no access to agent files. */
export class IsolatedDriver implements Runner {
  readonly kind = "process";
  readonly #deps: Deps;
  readonly #options: Options;
  readonly #records = new Map<string, StartRecord>();
  readonly #ended = new Map<string, Promise<ExitedStatus>>();
  /** Instances whose directories the agent has reclaimed from the unit's user. */
  readonly #reclaimed = new Set<string>();
  readonly #trees = new ProcessTrees();
  /** The running instances whose memory the kernel does not limit, and those of them that exceed their limit. */
  readonly #unlimited = new Set<string>();
  readonly #overLimit = new Set<string>();
  readonly #unlimitedTrees = new ProcessTrees();
  readonly #memoryChecks: Loop;
  readonly #traffic = new UnitTraffic();
  readonly #shutdown = new AbortController();
  readonly #checks: ProgramChecks;

  constructor(deps: Deps, options: Options) {
    this.#deps = deps;
    this.#options = options;
    this.#checks = new ProgramChecks(options.directory);
    this.#memoryChecks = new Loop(deps, () => this.#enforceMemoryLimits(), {
      everyMs: MEMORY_POLL_MS,
      onError: (err) => deps.log.debug({ err }, "failed to enforce the memory limits of instances"),
    });
  }

  async list(): Promise<readonly string[]> {
    const names = await readdir(this.#options.directory).catch(() => []);
    const own = await Promise.all(names.map(async (uuid) => ((await this.#loadRecord(uuid)) ? [uuid] : [])));
    return [...new Set([...own.flat(), ...(await this.#deps.unisolated.list())])];
  }

  async inspect(uuid: string): Promise<DriverStatus> {
    const record = await this.#loadRecord(uuid);
    if (record === null) return this.#deps.unisolated.inspect(uuid);
    if (isAlive(record)) {
      const byKernel = this.#unlimited.has(uuid) ? [] : ["memory_limit"];
      return {
        ...runningStatusOf(record),
        ...missingDefaultsOf([...defaultsOfUnit(record), ...byKernel]),
        ...(this.#overLimit.has(uuid) && { isOverLimit: true }),
      };
    }
    const { run } = record;
    const known = this.#ended.get(uuid);
    if (known !== undefined) return known;
    const ended = this.#exitStatusOf(uuid, record).then(
      (exit) => ({ state: "ended", run, ...exit }) as const,
    );
    this.#ended.set(uuid, ended);
    ended.catch(() => this.#ended.delete(uuid));
    return ended;
  }

  async start(launch: LaunchSpec): Promise<RunningStatus> {
    const { uuid, run, memory, vcpus, home, disks, untilMs, secretFiles = {}, imageDirectory } = launch;
    const { privileged, unisolated, ports } = this.#deps;
    const { directory, local, imageSettings, homeMb = 0 } = this.#options;
    const { command, user } = await resolveProgram(launch, imageSettings, join(directory, uuid));
    const own = dirname(home);
    const isGuestOrUntrusted = launch.program !== undefined || launch.needsIsolation === true;
    if (!(await this.#runsIsolated(home, user, isGuestOrUntrusted))) return unisolated.start(launch);

    await this.#drop(uuid);
    await mkdir(join(directory, uuid), { recursive: true, mode: 0o700 });
    const { container, assigned } = await attachContainer(launch, await ports.assign(launch));
    const { port } = assigned;
    const [files, volumes] =
      launch.form === "volume" ? [[], disks] : [disks.filter((disk) => !isOnDevice(disk, launch)), []];
    const directories = [{ path: own, names: [basename(home), ...files.map(({ path }) => basename(path))] }];
    const isLocal = isUnder(own, local);
    if (untilMs !== null) await privileged({ do: "fence", unit: "fence-instances", folder: directory });
    const until = untilMs === null ? "-" : String(Math.floor(untilMs / 1000));
    const isMachine = launch.program?.isMachine;
    const variables = instanceEnvironment(launch, { directory: join(directory, uuid), port });
    const listener = await this.#checks.prepare(launch, { directory: own, variables });
    await writeFile(this.#path(uuid, START_MARKER), "", { mode: 0o600 });
    const { pid = 0 } = await privileged({
      do: "start",
      unit: unitOf(uuid),
      command: [
        ...(container ? [] : ["/bin/sh", BEGIN_FILE, until]),
        ...listener,
        ...command(port, SECRETS_MOUNT_POINT),
      ],
      workDir: home,
      folders: directories,
      variables,
      environment: ownVariables(launch, SECRETS_MOUNT_POINT),
      secretFiles,
      ...(imageDirectory !== undefined && { imageDirectory }),
      limits: { memory, vcpus },
      ...(isMachine && { isMachine }),
      ...(container && { container }),
      ...(volumes.length > 0 && { volumes: volumes.map(({ path }) => path) }),
      room: homeMb === 0 || !isLocal ? 0 : files.reduce((sum, { size }) => sum + size, homeMb),
    });
    // The process of the unit that was just started may already have exited.
    const boot = currentBoot();
    const identity = identify(pid) ?? { pid, startTicks: "", bootId: boot };
    // Never reclaim shared directories: by then the instance may be running on another host as the same user.
    const record = {
      run,
      memory,
      vcpus,
      ...assigned,
      ...identity,
      boot,
      folders: isLocal ? directories : [],
      defaults: [...ALL_START_DEFAULTS],
    };
    await this.#saveRecord(uuid, { ...record, ...(launch.delivery && { delivery: launch.delivery }) });
    this.#watch(uuid, record);
    return { state: "up", run, memory, vcpus, ...assigned };
  }

  async ownerOf(of: Pick<LaunchSpec, "uuid" | "home">, user: string | null): Promise<Owner> {
    return (await this.#runsIsolated(of.home, user, true))
      ? { unit: unitOf(of.uuid) }
      : this.#deps.unisolated.ownerOf(of, user);
  }

  /**
   * Returns whether to isolate an instance. On shared storage, plain programs run as the agent's user for
   * compatibility; VMs, containers and code from the registry do not.
   */
  async #runsIsolated(home: string, user: string | null, isGuestOrUntrusted: boolean): Promise<boolean> {
    const own = dirname(home);
    return (
      user === null &&
      (isGuestOrUntrusted || isUnder(own, this.#options.local)) &&
      (await whyNotShareable([{ path: own }])) === null
    );
  }

  async readOutput(uuid: string, after: string | null): Promise<OutputChunk> {
    const { privileged, unisolated } = this.#deps;
    const known = await this.#loadRecord(uuid);
    if (known === null) return unisolated.readOutput(uuid, after);
    const from = after ?? "";
    const { output = "", cursor = from } = await privileged({ do: "tell", unit: unitOf(uuid), after: from });
    return { data: Buffer.from(output), next: cursor };
  }

  async appendOutput(uuid: string, line: string): Promise<void> {
    if ((await this.#loadRecord(uuid)) === null) return this.#deps.unisolated.appendOutput?.(uuid, line);
    await this.#deps.privileged({ do: "note", unit: unitOf(uuid), line });
  }

  connectForCheck(uuid: string, command: readonly string[]): Promise<CheckConnection> {
    return this.#checks.connect(uuid, command);
  }

  async pauseWrites(uuid: string, options: PauseOptions): Promise<WritePause> {
    if ((await this.#loadRecord(uuid)) === null) return this.#deps.unisolated.pauseWrites(uuid, options);
    return pauseUnit(unitOf(uuid), options);
  }

  async requestStop(uuid: string): Promise<void> {
    const record = await this.#loadRecord(uuid);
    if (record === null) return this.#deps.unisolated.requestStop(uuid);
    if (!isAlive(record)) return;
    writeStopMarker(this.#path(uuid, "asked"));
    await this.#deps.privileged({ do: "signal", unit: unitOf(uuid), signal: "SIGTERM" });
  }

  async kill(uuid: string): Promise<void> {
    const record = await this.#loadRecord(uuid);
    if (record === null) {
      if (await exists(this.#path(uuid, START_MARKER))) await this.#killUnit(uuid, []);
      return this.#deps.unisolated.kill(uuid);
    }
    if (this.#reclaimed.has(uuid)) return;
    // Record the exit status first, because cleaning up the unit discards it.
    if (isAlive(record)) writeStopMarker(this.#path(uuid, "asked"));
    else await this.inspect(uuid);
    await this.#killUnit(uuid, record.folders);
    this.#reclaimed.add(uuid);
  }

  /** Kills all processes of an instance's unit, and then reclaims these directories. */
  async #killUnit(uuid: string, directories: readonly SharedDirectory[]): Promise<void> {
    const { privileged } = this.#deps;
    const unit = unitOf(uuid);
    await privileged({ do: "signal", unit, signal: "SIGKILL" });
    const deadlineMs = performance.now() + KILL_TIMEOUT_MS;
    while ((await privileged({ do: "take", unit, folders: directories })).pid !== undefined) {
      if (performance.now() > deadlineMs)
        throw new Error("the instance's processes did not exit after SIGKILL");
      await sleep(KILL_POLL_MS);
    }
  }

  async killAndKeepStopped(uuid: string, why: string): Promise<void> {
    const record = await this.#loadRecord(uuid);
    if (record === null) return this.#deps.unisolated.killAndKeepStopped(uuid, why);
    if (!isAlive(record)) return;
    writeStopMarker(this.#path(uuid, "reason"), why);
    await this.#deps.privileged({ do: "signal", unit: unitOf(uuid), signal: "SIGKILL" });
  }

  async diskUsageBytes(uuid: string, directory: string): Promise<number> {
    const record = await this.#loadRecord(uuid);
    if (record === null) return this.#deps.unisolated.diskUsageBytes(uuid, directory);
    const { privileged } = this.#deps;
    return (await privileged({ do: "weigh", unit: unitOf(uuid), folders: record.folders })).bytes ?? 0;
  }

  async setLimits(uuid: string, limits: Limits): Promise<boolean> {
    const record = await this.#loadRecord(uuid);
    if (record === null) return this.#deps.unisolated.setLimits(uuid, limits);
    const { memory, vcpus } = limits;
    await this.#deps.privileged({ do: "limit", unit: unitOf(uuid), limits: { memory, vcpus } });
    await this.#saveRecord(uuid, { ...record, memory, vcpus });
    return true;
  }

  async recordDelivery(uuid: string, delivery: Delivery): Promise<void> {
    const record = await this.#loadRecord(uuid);
    if (record === null) return this.#deps.unisolated.recordDelivery(uuid, delivery);
    await this.#saveRecord(uuid, { ...record, delivery });
  }

  async pidOf(uuid: string): Promise<number | null> {
    const record = await this.#loadRecord(uuid);
    if (record === null) return this.#deps.unisolated.pidOf(uuid);
    return isAlive(record) ? record.pid : null;
  }

  async usage(): Promise<readonly InstanceUsage[]> {
    const running: UsageTarget[] = [];
    for (const [uuid, record] of this.#records) {
      if (!isAlive(record)) continue;
      const cgroupText = await readFile(`/proc/${record.pid}/cgroup`, "utf8").catch(() => "");
      const [, group = ""] = /^0::(\/.+)$/m.exec(cgroupText) ?? [];
      running.push({ uuid, pid: record.pid, groups: group === "" ? [] : [join(CGROUP_ROOT, group)] });
    }
    const traffic = await this.#traffic.of(running.map(({ uuid }) => serviceOf(uuid)));
    const own = (await usageOf(this.#trees, running)).map((one) => ({
      ...one,
      ...traffic.get(serviceOf(one.uuid)),
    }));
    return [...own, ...(await this.#deps.unisolated.usage())];
  }

  async clearState(uuid: string): Promise<void> {
    const record = await this.#loadRecord(uuid);
    if (record !== null || (await exists(this.#path(uuid, START_MARKER))))
      await this.#deps.privileged({
        do: "take",
        unit: unitOf(uuid),
        folders: record?.folders ?? [],
        forget: true,
      });
    await this.#drop(uuid);
  }

  async remove(uuid: string): Promise<void> {
    await this.clearState(uuid);
    await this.#deps.unisolated.remove(uuid);
  }

  async #drop(uuid: string): Promise<void> {
    await this.#checks.forget(uuid);
    await this.#deps.unisolated.clearState(uuid);
    for (const name of ["reason", OUT_OF_MEMORY_MARKER, START_MARKER, "apart.json"])
      await rm(this.#path(uuid, name), { force: true });
    // The files go first, or a concurrent reader would load the record again.
    this.#records.delete(uuid);
    this.#ended.delete(uuid);
    this.#reclaimed.delete(uuid);
    this.#unlimited.delete(uuid);
    this.#overLimit.delete(uuid);
    this.#deps.ports.release(uuid);
  }

  /** Stops monitoring and leaves the instances running. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.#shutdown.abort();
    this.#memoryChecks[Symbol.dispose]();
    await this.#deps.unisolated[Symbol.asyncDispose]();
  }

  #path(uuid: string, name: string): string {
    return join(this.#options.directory, uuid, name);
  }

  async #saveRecord(uuid: string, record: StartRecord): Promise<void> {
    await writeFileAtomic(this.#path(uuid, "apart.json"), JSON.stringify(record), 0o600);
    this.#records.set(uuid, record);
  }

  async #loadRecord(uuid: string): Promise<StartRecord | null> {
    const known = this.#records.get(uuid);
    if (known !== undefined) return known;
    const text = await readFile(this.#path(uuid, "apart.json"), "utf8").catch(() => null);
    if (text === null) return null;
    try {
      const found = Value.Parse(StartRecord, JSON.parse(text));
      this.#records.set(uuid, found);
      this.#deps.ports.reserve(uuid, found);
      this.#watch(uuid, found);
      return found;
    } catch {
      // Ignore a corrupt start record. A running instance is killed and then restarted.
      return null;
    }
  }

  async #exitStatusOf(uuid: string, record: StartRecord): Promise<Omit<ExitedStatus, "state" | "run">> {
    if (!isThisBoot(record.boot)) return { well: false, why: HOST_RESTARTED };
    const directory = join(this.#options.directory, uuid);
    const unit = { unit: unitOf(uuid), pid: record.pid };
    const { exit, isOutOfMemory } = await collectUnitExit(directory, unit, this.#deps.privileged);
    if (await exists(this.#path(uuid, "asked"))) return { well: false, why: "stopped on request" };
    const outputTail = await readOutputTail(directory);
    const reason = await readFile(this.#path(uuid, "reason"), "utf8").catch(() => null);
    if (reason !== null) return { well: true, why: reason || "stopped by muster", outputTail };
    const at = Math.round((await stat(outputLogPath(directory))).mtimeMs);
    if (isOutOfMemory || (await exists(this.#path(uuid, OUT_OF_MEMORY_MARKER))))
      return { well: false, why: outOfMemoryReason(record.memory), at, outputTail };
    const why = describeExit(exit);
    if (exit.type !== "code") return { well: false, why, at, outputTail };
    return { well: exit.code === 0, why, code: exit.code, at, outputTail };
  }

  /** Stands in for the memory controller, by the same measure as `ProcessDriver`. */
  async #enforceMemoryLimits(): Promise<void> {
    const watched = [...this.#records].filter(
      ([uuid, record]) => this.#unlimited.has(uuid) && isAlive(record),
    );
    const bytesMax = new Map(watched.map(([, { pid, memory }]) => [pid, memory * 2 ** 20]));
    const over = new Set(
      (await findOverMemoryLimit(this.#unlimitedTrees, bytesMax)).map(({ leader }) => leader),
    );
    for (const [uuid, record] of watched) {
      if (!over.has(record.pid)) this.#overLimit.delete(uuid);
      else if (!defaultsOfUnit(record).includes("memory_limit")) this.#overLimit.add(uuid);
      else if (isAlive(record)) {
        writeStopMarker(this.#path(uuid, OUT_OF_MEMORY_MARKER));
        await this.#deps.privileged({ do: "signal", unit: unitOf(uuid), signal: "SIGKILL" });
      }
    }
  }

  /** Polls for the process's exit. It is not a child of the agent, so there is no exit event. */
  #watch(uuid: string, record: StartRecord): void {
    const { signal } = this.#shutdown;
    const watch = async (): Promise<void> => {
      if (!(await hasMemoryController(record.pid, serviceOf(uuid))) && isAlive(record) && !signal.aborted) {
        this.#unlimited.add(uuid);
        this.#memoryChecks.start();
      }
      while (isAlive(record)) await sleep(LIVENESS_POLL_MS, undefined, { signal, ref: false });
      this.#deps.onEnd(uuid);
    };
    watch().catch(() => undefined); // Polling for the process's exit is aborted at agent shutdown.
  }
}

const unitOf = (uuid: string): string => `instance-${uuid}`;
const serviceOf = (uuid: string): string => `muster-${unitOf(uuid)}.service`;
