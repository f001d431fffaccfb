import { spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { chown, mkdir, open, readdir, readFile, rm, stat } from "node:fs/promises";
import { constants as osConstants } from "node:os";
import { basename, join } from "node:path";
import type { Writable } from "node:stream";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";

import { Type, type Static } from "typebox";
import { Value } from "typebox/value";

import { Loop } from "#agent/lib/clock/loop.ts";
import { writeFileAtomic } from "#agent/lib/files/atomic-write.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import { FurtherPorts, HOST_RESTARTED } from "#shared/model/instance-reports.ts";
import type { InstanceUsage, ImageSetting } from "#agent/ports/instances.ts";
import { containerLaunchCommand } from "#agent/privileged/container-config.ts";
import { OUTPUT_BYTES_MAX, childEnvironment } from "#agent/lib/child-environment.ts";
import { runTool } from "#agent/lib/run-tool.ts";
import {
  currentBoot,
  identify,
  isAlive,
  isThisBoot,
  type ProcessIdentity,
} from "#agent/host/supervision/process-identity.ts";
import { ProcessTrees } from "#agent/host/supervision/process-tree.ts";
import { rotateOutput, readOutputTail, openOutput } from "#agent/host/supervision/output-log.ts";
import { readPidFile, writePidFile } from "#agent/host/supervision/pid-file.ts";
import { asUser, userOf, type SystemUser } from "#agent/host/supervision/run-as-user.ts";
import { fnv1a52 } from "#shared/registry/fnv-hash.ts";
import { hasOomKill, joinGroups, removeGroups, type ControlGroups } from "./control-groups.ts";
import type {
  CheckConnection,
  ExitedStatus,
  LaunchSpec,
  Limits,
  OutputChunk,
  Runner,
  DriverStatus,
  RunningStatus,
} from "./driver-interface.ts";
import { writeStopMarker } from "./stop-marker.ts";
import { MEMORY_POLL_MS, outOfMemoryReason } from "./memory-limits.ts";
import { findOverMemoryLimit } from "./process-stats.ts";
import { InstancePortAllocator } from "./port-allocator.ts";
import { readOutputLog } from "./output-reader.ts";
import { resolveProgram, instanceEnvironment, ownVariables, withImagePath } from "./program-environment.ts";
import { directorySizeBytes } from "#agent/lib/directory-size.ts";
import { usageOf } from "./resource-usage.ts";
import { exists } from "./file-exists.ts";
import { SECRETS_MOUNT_POINT } from "#agent/ports/privileged.ts";
import { removeSecretFiles, writeSecretFiles } from "./secret-files.ts";
import { attachContainer } from "./container/own-network.ts";
import { ALL_START_DEFAULTS, StartDefaultNames } from "#shared/model/start-defaults.ts";
import { defaultsOfLauncher, missingDefaultsOf } from "./missing-defaults.ts";
import { Delivery } from "./delivered-secrets.ts";
import { runningStatusOf } from "./running-status.ts";
import { ProgramChecks } from "./program-checks.ts";
import { pickFields } from "#shared/lib/pick-fields.ts";
import { pauseProcess, type PauseOptions, type WritePause } from "./write-pause.ts";
import { SnapshotInterrupted } from "./snapshot-interrupted.ts";

const LAUNCH_FILE = fileURLToPath(new URL("./launch.sh", import.meta.url));
const OUTPUT_SCRIPT = "keep-output.sh";
const MIB = 1024 * 1024;
/**
 * Memory that a process without a cgroup may reserve beyond its limit, e.g. for 500 thread stacks. The kernel refuses
 * larger allocations.
 */
const RESERVE_KIB = 4 * 1024 * 1024;
const NOT_ISOLATED =
  "images from the registry, and variables without the prefix OSP_, need a systemd unit of their own; " +
  "an image with a configured user has none, nor has a directory that the agent does not own";
const EXEC_POLL_MS = 10;
const EXEC_POLLS_MAX = 200;

/** Persisted record of how an instance's process was started. */
const StartRecord = Type.Object({
  run: Type.Integer(),
  memory: Type.Integer(),
  vcpus: Type.Number(),
  port: Type.Integer(),
  furtherPorts: Type.Optional(FurtherPorts),
  address: Type.Optional(Type.String()),
  /** The instance's cgroup directories, if any. */
  groups: Type.Array(Type.String()),
  /** ID of the host boot in which the process started. Not recorded by agents before 0.3.0. */
  boot: Type.Optional(Type.String()),
  delivery: Type.Optional(Delivery),
  defaults: Type.Optional(StartDefaultNames),
});
type StartRecord = Readonly<Static<typeof StartRecord>>;

interface TrackedProcess {
  readonly identity: ProcessIdentity;
  readonly started: StartRecord;
}

interface Deps {
  readonly clock: Clock;
  readonly log: Log;
  readonly uptimeMs: () => number;
  /** Kills all processes of an instance; see fence.sh. */
  readonly end: (uuid: string) => Promise<void>;
  /** Called when an instance exits; immediately if this agent run started it. */
  readonly onEnd: (uuid: string) => void;
}

interface Options {
  /** Contains one subdirectory per instance. */
  readonly directory: string;
  readonly imageSettings: readonly ImageSetting[];
  /** The loopback address of a trial host, which also runs what elsewhere needs a systemd unit. */
  readonly trialAddress?: string | undefined;
  readonly ports?: InstancePortAllocator;
  /** Manages instance cgroups. Null if cgroups are unavailable; then only per-process memory is limited. */
  readonly groups: ControlGroups | null;
}

/** Runs programs on this host, each in its own session with its configured user, directory and limits. */
export class ProcessDriver implements Runner {
  readonly kind = "process";
  readonly #deps: Deps;
  readonly #options: Options;
  readonly #tracked = new Map<string, TrackedProcess>();
  readonly #ports: InstancePortAllocator;
  /** The processes of the instances whose memory the agent limits, and of those whose usage no cgroup counts. */
  readonly #trees = { limited: new ProcessTrees(), measured: new ProcessTrees() };
  readonly #memoryChecks: Loop;
  readonly #checks: ProgramChecks;

  constructor(deps: Deps, options: Options) {
    this.#deps = deps;
    this.#options = options;
    this.#ports = options.ports ?? new InstancePortAllocator();
    this.#checks = new ProgramChecks(options.directory);
    this.#memoryChecks = new Loop(deps, () => this.#enforceMemoryLimits(), {
      everyMs: MEMORY_POLL_MS,
      onError: (err) => deps.log.debug({ err }, "failed to enforce the memory limits of instances"),
    });
  }

  async list(): Promise<readonly string[]> {
    const names = await readdir(this.#options.directory).catch(() => []);
    const tracked = await Promise.all(names.map(async (uuid) => ((await this.#find(uuid)) ? [uuid] : [])));
    return tracked.flat();
  }

  async inspect(uuid: string): Promise<DriverStatus> {
    const tracked = await this.#find(uuid);
    if (tracked === null) return { state: "absent" };
    if (isAlive(tracked.identity)) {
      const defaults = tracked.started.defaults ?? (await defaultsOfLauncher(tracked.identity.pid));
      return { ...runningStatusOf(tracked.started), ...missingDefaultsOf(defaults) };
    }
    const { run, memory, boot = tracked.identity.bootId } = tracked.started;
    // Ignore the exit code after a reboot: a host shutdown stops all programs, and most then exit with 0.
    if (!isThisBoot(boot)) return { state: "ended", run, well: false, why: HOST_RESTARTED };
    const code = (await readFile(this.#path(uuid, "exit"), "utf8").catch(() => "")).trim();
    const wasStopRequested = await exists(this.#path(uuid, "asked"));
    if (wasStopRequested) return { state: "ended", run, well: false, why: "stopped on request" };
    const outputTail = await readOutputTail(join(this.#options.directory, uuid));
    const reason = await readFile(this.#path(uuid, "reason"), "utf8").catch(() => null);
    if (reason !== null)
      return { state: "ended", run, well: true, why: reason || "stopped by muster", outputTail };
    if (code === "") return { state: "ended", run, well: false, why: "the process was killed", outputTail };
    const at = Math.round((await stat(this.#path(uuid, "exit"))).mtimeMs);
    const end = describeExit(Number(code));
    const isOutOfMemory =
      end.code === undefined &&
      (existsSync(this.#path(uuid, "greedy")) || (await hasOomKill(tracked.started.groups)));
    const why = isOutOfMemory ? outOfMemoryReason(memory) : end.why;
    return { state: "ended", run, well: code === "0", ...end, why, at, outputTail };
  }

  async start(given: LaunchSpec): Promise<RunningStatus> {
    const { directory, imageSettings, groups, trialAddress } = this.#options;
    const launch = trialAddress === undefined ? given : { ...given, listenAddress: trialAddress };
    const { uuid, memory, vcpus, home, untilMs, secretFiles = {} } = launch;
    if (launch.needsIsolation === true && trialAddress === undefined) throw new Error(NOT_ISOLATED);
    const offered = await resolveProgram(launch, imageSettings, join(directory, uuid));
    const user = await userOf(offered.user);
    if (user !== null) await chownToUser(user, offered.user ?? "", launch);

    await this.clearState(uuid);
    await mkdir(join(directory, uuid), { recursive: true, mode: 0o700 });
    const limits = { memory, vcpus };
    const { container, assigned } = await attachContainer(launch, await this.#ports.assign(launch));
    const { port } = assigned;
    // During a migration another agent on this host may run the same VM, so the cgroup name is per agent.
    const group = launch.program === undefined ? uuid : `${uuid}.${fnv1a52(directory).toString(36)}`;
    const cgroups = groups === null ? [] : await groups.ensure(group, limits);
    await using output = await openOutput(join(directory, uuid));
    await using exit = await open(this.#path(uuid, "exit"), "w", 0o600);
    const until = untilMs === null ? "-" : String(Math.floor(untilMs / 1000));
    const perProcess = groups === null ? String(memory * 1024 + RESERVE_KIB) : "-";
    const launcher = [LAUNCH_FILE, until, perProcess, join(directory, uuid), String(OUTPUT_BYTES_MAX.hosted)];
    const instanceVariables = instanceEnvironment(launch, { directory: join(directory, uuid), port });
    const secrets =
      container === undefined
        ? await writeSecretFiles(this.#path(uuid, "secrets"), secretFiles, user)
        : SECRETS_MOUNT_POINT;
    const own = {
      command: offered.command(port, secrets).map((word) => (container ? word : withImagePath(word, launch))),
      variables: { ...instanceVariables, ...ownVariables(launch, secrets) },
    };
    const { command, variables } =
      container === undefined
        ? own
        : containerLaunchCommand(container, { ...launch, ...own, environment: {}, secretFiles }, null);
    const access = {
      directory: join(directory, uuid),
      variables: instanceVariables,
      ...pickFields(launch, ["imageDirectory"]),
    };
    const listener = await this.#checks.prepare(launch, access);
    const program = [...(user === null ? [] : asUser(user)), ...listener, ...command];
    const child = spawn("bash", [...launcher, ...program], {
      cwd: home,
      detached: true,
      stdio: ["ignore", output.fd, output.fd, exit.fd, "pipe"],
      env: childEnvironment("hosted", { ...variables, MUSTER_INSTANCE: join(directory, uuid) }),
    });
    const startPipe = child.stdio[4] as Writable;
    startPipe.on("error", () => undefined); // An error on the start pipe means that the launcher has exited, which `inspect` detects.
    child.unref();
    child.once("exit", () => this.#deps.onEnd(uuid));
    const identity = await identityOf(child);
    const started: StartRecord = {
      run: launch.run,
      ...limits,
      ...assigned,
      groups: [...cgroups],
      boot: currentBoot(),
      defaults: [...ALL_START_DEFAULTS],
      ...(launch.delivery && { delivery: launch.delivery }),
    };
    try {
      await joinGroups(cgroups, identity.pid);
      if (untilMs !== null && this.#deps.uptimeMs() >= untilMs)
        throw new Error("the instance's lease expired during startup");
      writeFileSync(this.#path(uuid, "groups"), cgroups.map((path) => `${path}\n`).join(""), { mode: 0o600 });
      writeFileSync(this.#path(uuid, "started.json"), JSON.stringify(started), { mode: 0o600 });
      writePidFile(join(directory, uuid), identity);
    } catch (error) {
      startPipe.destroy(); // The launcher exits when the pipe closes without a start signal.
      throw error;
    }
    this.#tracked.set(uuid, { identity, started });
    this.#monitorMemory(started);
    startPipe.end("go\n");
    return { state: "up", run: launch.run, ...limits, ...assigned };
  }

  async ownerOf(_of: unknown, user: string | null): Promise<{ readonly uid: number }> {
    return { uid: (await userOf(user))?.uid ?? process.getuid?.() ?? 0 };
  }

  readOutput(uuid: string, after: string | null): Promise<OutputChunk> {
    return readOutputLog(join(this.#options.directory, uuid), after);
  }

  async appendOutput(uuid: string, line: string): Promise<void> {
    await using output = await openOutput(join(this.#options.directory, uuid));
    await output.writeFile(`${line}\n`);
  }

  connectForCheck(uuid: string, command: readonly string[]): Promise<CheckConnection> {
    return this.#checks.connect(uuid, command);
  }

  async pauseWrites(uuid: string, options: PauseOptions): Promise<WritePause> {
    const tracked = await this.#find(uuid);
    if (tracked === null || !isAlive(tracked.identity))
      throw new SnapshotInterrupted("the instance has stopped");
    return pauseProcess(tracked.identity.pid, options);
  }

  async requestStop(uuid: string): Promise<void> {
    const tracked = await this.#find(uuid);
    if (tracked === null || !isAlive(tracked.identity)) return;
    writeStopMarker(this.#path(uuid, "asked"));
    await waitForExec(tracked.identity.pid);
    try {
      process.kill(-tracked.identity.pid, "SIGTERM");
    } catch {
      // The process has already exited.
    }
  }

  async kill(uuid: string): Promise<void> {
    const tracked = await this.#find(uuid);
    if (tracked === null) return;
    if (isAlive(tracked.identity)) writeStopMarker(this.#path(uuid, "asked"));
    await this.#deps.end(uuid);
  }

  async killAndKeepStopped(uuid: string, why: string): Promise<void> {
    const tracked = await this.#find(uuid);
    if (tracked === null || !isAlive(tracked.identity)) return;
    writeStopMarker(this.#path(uuid, "reason"), why);
    await this.#deps.end(uuid);
  }

  diskUsageBytes(_: string, directory: string): Promise<number> {
    return directorySizeBytes(directory);
  }

  async setLimits(uuid: string, { memory, vcpus }: Limits): Promise<boolean> {
    const tracked = await this.#find(uuid);
    const { groups } = this.#options;
    const [group] = tracked?.started.groups ?? [];
    if (tracked === null || groups === null || group === undefined) return false;
    await groups.ensure(basename(group), { memory, vcpus });
    await this.#amendRecord(uuid, { memory, vcpus });
    return true;
  }

  recordDelivery(uuid: string, delivery: Delivery): Promise<void> {
    return this.#amendRecord(uuid, { delivery });
  }

  async usage(): Promise<readonly InstanceUsage[]> {
    const running = [...this.#tracked].filter(([, { identity }]) => isAlive(identity));
    // Instances started by an agent before 0.3.0 write directly to the log file, so its size is capped here.
    for (const [uuid] of running)
      await rotateOutput(join(this.#options.directory, uuid)).catch((err: unknown) =>
        this.#deps.log.warn({ err, instance: uuid }, "failed to cap the output log of an instance"),
      );
    return usageOf(
      this.#trees.measured,
      running.map(([uuid, { identity, started }]) => ({ uuid, pid: identity.pid, groups: started.groups })),
    );
  }

  async pidOf(uuid: string): Promise<number | null> {
    const tracked = await this.#find(uuid);
    return tracked !== null && isAlive(tracked.identity) ? tracked.identity.pid : null;
  }

  async clearState(uuid: string): Promise<void> {
    const tracked = await this.#find(uuid);
    await this.#checks.forget(uuid);
    if (tracked !== null) await removeGroups(tracked.started.groups);
    await removeSecretFiles(this.#path(uuid, "secrets"));
    for (const name of ["muster.pid", "started.json", "asked", "exit", "groups", "greedy", "reason"])
      await rm(this.#path(uuid, name), { force: true });
    // The files go first, or a concurrent reader would load the record again.
    this.#tracked.delete(uuid);
    this.#ports.release(uuid);
  }

  async remove(uuid: string): Promise<void> {
    await this.clearState(uuid);
    await rm(join(this.#options.directory, uuid), { recursive: true, force: true });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    // Instances keep running when the agent stops.
    this.#memoryChecks[Symbol.dispose]();
  }

  async #amendRecord(uuid: string, changes: Partial<StartRecord>): Promise<void> {
    const tracked = await this.#find(uuid);
    if (tracked === null) return;
    const started = { ...tracked.started, ...changes };
    await writeFileAtomic(this.#path(uuid, "started.json"), JSON.stringify(started), 0o600);
    this.#tracked.set(uuid, { ...tracked, started });
  }

  #monitorMemory({ groups }: StartRecord): void {
    if (groups.length === 0) this.#memoryChecks.start();
  }

  async #enforceMemoryLimits(): Promise<void> {
    const withoutCgroup = [...this.#tracked].filter(
      ([, { identity, started }]) => started.groups.length === 0 && isAlive(identity),
    );
    const uuids = new Map(withoutCgroup.map(([uuid, { identity }]) => [identity.pid, uuid]));
    const bytesMax = new Map(
      withoutCgroup.map(([, { identity, started }]) => [identity.pid, started.memory * MIB]),
    );
    for (const { pid, leader } of await findOverMemoryLimit(this.#trees.limited, bytesMax)) {
      writeStopMarker(this.#path(uuids.get(leader) ?? "", "greedy"));
      process.kill(pid, "SIGKILL");
    }
  }

  #path(uuid: string, name: string): string {
    return join(this.#options.directory, uuid, name);
  }

  async #find(uuid: string): Promise<TrackedProcess | null> {
    const tracked = this.#tracked.get(uuid);
    if (tracked !== undefined) return tracked;
    const identity = await readPidFile(join(this.#options.directory, uuid)).catch(() => null);
    if (identity === null) return null;
    try {
      const text = readFileSync(this.#path(uuid, "started.json"), "utf8");
      const found = { identity, started: Value.Parse(StartRecord, JSON.parse(text)) };
      this.#tracked.set(uuid, found);
      this.#ports.reserve(uuid, found.started);
      this.#monitorMemory(found.started);
      return found;
    } catch {
      // A power loss tore the start record, so the process is gone. Any survivor is found by `MUSTER_INSTANCE`.
      return null;
    }
  }
}

/** Waits briefly for the launcher to execute the program, because a signal sent earlier would be lost. */
async function waitForExec(pid: number): Promise<void> {
  for (let tries = 0; tries < EXEC_POLLS_MAX; tries += 1) {
    const children = await readFile(`/proc/${pid}/task/${pid}/children`, "utf8").catch(() => null);
    if (children === null) return;
    for (const child of children.split(" ").filter((one) => one !== "")) {
      const line = await readFile(`/proc/${child}/cmdline`, "utf8").catch(() => "");
      if (line !== "" && !line.includes(LAUNCH_FILE) && !line.includes(OUTPUT_SCRIPT)) return;
    }
    await sleep(EXEC_POLL_MS);
  }
}

async function identityOf(child: ChildProcess): Promise<ProcessIdentity> {
  if (child.pid === undefined) {
    const [error] = (await once(child, "error")) as [Error];
    throw error;
  }
  const identity = identify(child.pid);
  if (identity === null) throw new Error("the process exited immediately");
  return identity;
}

async function chownToUser(user: SystemUser, name: string, { home, disks }: LaunchSpec): Promise<void> {
  for (const path of [home, ...disks.map((disk) => disk.path)]) await chown(path, user.uid, user.gid);
  await runTool([...asUser(user), "test", "-w", home]).catch(() => {
    throw new Error(
      `user ${name} cannot access ${home}; set instances_path to a directory that this user can access`,
    );
  });
}

/** Interprets a shell exit code, in which 128 + N means signal N. */
function describeExit(code: number): Pick<ExitedStatus, "why" | "code"> {
  const signal = Object.entries(osConstants.signals).find(([, number]) => number === code - 128)?.[0];
  return signal === undefined ? { why: `exited with code ${code}`, code } : { why: `killed by ${signal}` };
}
