import { spawnSync } from "node:child_process";
import { mkdir, mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { locatorOf } from "#agent/databases/engines/untrusted-paths.ts";
import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import type { EngineSetting, ReplicaCertificates } from "#agent/ports/database-engines.ts";
import { Supervisor } from "#agent/host/supervision/supervisor.ts";
import type { Engine } from "#agent/databases/engines/engine-interface.ts";
import { DRIVERS } from "#agent/databases/engines/supported-engines.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import type { HostedEngine } from "#agent/databases/engines/engine-hosting-interface.ts";

/** SIGTERM is repeated, because Redis ignores it while creating an append-only file. */
export const STOP_OPTIONS = { timeoutMs: 5000, sigtermIntervalMs: 200 };

function descendantsOf(pid: number): string[] {
  const children = spawnSync("pgrep", ["-P", String(pid)], { encoding: "utf8" }).stdout.match(/\d+/g) ?? [];
  return children.flatMap((child) => [child, ...descendantsOf(Number(child))]);
}

/** One database (Redis by default) with its driver and supervisor, without the rest of the agent. */
export class HostedInstance implements AsyncDisposable {
  readonly uuid: string;
  readonly workDir: string;
  readonly directory: string;
  readonly clock = new SystemClock();
  /** Takes effect with the next `reopen`. */
  certificates: ReplicaCertificates | undefined;
  readonly #setting: EngineSetting;
  readonly #supervisor: Supervisor;
  #hosted: HostedEngine | null = null;

  private constructor(root: string, setting: Partial<EngineSetting> & Pick<EngineSetting, "listen">) {
    this.uuid = setting.uuid ?? "cc6568a2-63ca-413d-8e39-704b20adb7ae";
    this.workDir = join(root, "work");
    this.directory = join(root, "agent");
    this.#supervisor = new Supervisor({ clock: new SystemClock(), log: new RecordingLog() });
    this.#setting = {
      engine: "redis",
      name: "cache",
      uuid: null,
      workDir: this.workDir,
      command: null,
      managed: true,
      ...setting,
    };
  }

  /** @param before Prepares the database's working directory before the first start. */
  static async start(
    setting: Partial<EngineSetting> & Pick<EngineSetting, "listen">,
    before: (workDir: string) => Promise<void> = async () => {},
  ): Promise<HostedInstance> {
    const hosted = new HostedInstance(await mkdtemp(join(tmpdir(), "muster-hosted-")), setting);
    await mkdir(hosted.directory);
    await mkdir(hosted.workDir);
    await before(hosted.workDir);
    await hosted.reopen();
    return hosted;
  }

  get hosted(): HostedEngine {
    if (this.#hosted === null) throw new Error("not started");
    return this.#hosted;
  }

  get engine(): Engine {
    return this.hosted.engine;
  }

  /** Signals the database's process group and its descendants, if it runs. */
  signal(name: NodeJS.Signals): void {
    const pid = this.#supervisor.pidOf(this.workDir);
    if (pid === null) return;
    const descendants = descendantsOf(pid);
    process.kill(-pid, name);
    spawnSync("kill", ["-s", name, ...descendants]);
  }

  /** Kills the database, which stays down until `reopen`. */
  async kill(): Promise<void> {
    this.signal("SIGKILL");
    await this.#supervisor.end(this.workDir, STOP_OPTIONS);
  }

  /** Stops the database gracefully, and starts it again. */
  async restart(): Promise<void> {
    await this.#supervisor.end(this.workDir, STOP_OPTIONS);
    await this.reopen();
  }

  /** Recreates the driver, simulating an agent restart. */
  async reopen(): Promise<void> {
    await this.#hosted?.engine[Symbol.asyncDispose]();
    const options = {
      uuid: this.uuid,
      directory: this.directory,
      locate: locatorOf(this.#setting, "/dev"),
      watcher: {},
    };
    const deps = { clock: this.clock, supervisor: this.#supervisor, certificates: this.certificates };
    this.#hosted = await DRIVERS[this.#setting.engine].host(deps, this.#setting, options);
    this.#hosted.run?.();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#hosted?.engine[Symbol.asyncDispose]();
    if (this.#setting.managed) await this.#supervisor.end(this.workDir, STOP_OPTIONS);
    await rm(join(this.directory, ".."), { recursive: true });
  }
}
