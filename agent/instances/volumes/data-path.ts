import { once } from "node:events";
// oxlint-disable-next-line no-restricted-imports -- follows no link, and never blocks
import { closeSync, constants, fstatSync, openSync, writeSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

import { Type, type Static } from "typebox";
import { Value } from "typebox/value";

import { currentBoot, isThisBoot } from "#agent/host/supervision/process-identity.ts";
import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import type { BlockRange } from "#shared/instances/block-ranges.ts";
import { tryParseJson } from "#shared/lib/json.ts";
import type { Volume } from "#shared/registry/records/volume.ts";
import { Setup, StartFailure, type DataPath, type Fault, type ReplicatedSetup } from "./copy-interface.ts";
import { LoopDevice } from "./loop-device.ts";
import { newGeneration, StorageDaemon, writeForDaemons, type Launch } from "./storage-daemon.ts";
import type { VolumeRoot } from "./volume-root.ts";
import { isHostDelay } from "#agent/lib/host-delay.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { tlsKeyFiles } from "#agent/instances/drivers/qemu/tls-keys.ts";

const { O_DIRECT, O_NOFOLLOW, O_NONBLOCK, O_RDONLY, O_WRONLY } = constants;
const ROLES = { plain: "plain", alone: "replicated", mirrored: "replicated", replica: "replica" } as const;
const PAUSE_TIMEOUT_MS = 5000;
/** How long writes wait for a replica: if its heartbeat fails, if that fails while nothing is written, and otherwise. */
const TIMEOUT_MS = { stuck: 1200, idle: 2500, responsive: 10_000 };

/** Kept from a start to the stop, so that the next agent finds the processes. */
const Started = Type.Object({
  boot: Type.String(),
  setup: Setup,
  generation: Type.String(),
  isDirect: Type.Boolean(),
});
type Started = Static<typeof Started>;

interface Deps {
  readonly root: VolumeRoot;
  readonly fileOf: (volume: Volume) => string;
  /** Called when a copy fails a request. */
  readonly onFault: () => void;
}

interface Options {
  /** Names the device and the unit. */
  readonly name: string;
  /** The volume's directory on this host, which only the agent can write to. */
  readonly directory: string;
}

/** Serves a copy with the programs of agent/privileged/volumes/volume-copy.sh. */
export class StockDataPath implements DataPath, Disposable {
  readonly name: string;
  readonly device: LoopDevice;
  readonly #deps: Deps;
  readonly #directory: WorkloadPath;
  readonly #control: WorkloadPath;
  readonly #daemon: StorageDaemon;
  #started: Started | null = null;
  /** The device's completed writes when they last changed, or none was pending. */
  #progress = { completed: 0, atMs: 0 };
  #silentSinceMs: number | null = null;
  #pauses = 0;
  #isChanging = false;

  constructor(deps: Deps, { name, directory }: Options) {
    this.name = name;
    this.device = new LoopDevice(name);
    this.#deps = deps;
    this.#directory = new WorkloadPath(directory);
    this.#control = this.#directory.below("control");
    this.#daemon = new StorageDaemon(this.#control, deps.onFault);
  }

  get setup(): Setup | null {
    return this.#started?.setup ?? null;
  }

  /** False while its processes are being started or stopped. */
  get isStarted(): boolean {
    return this.#started !== null && !this.#isChanging;
  }

  async adopt(): Promise<void> {
    const found = tryParseJson(await this.#record.readText().catch(() => ""));
    this.#started = Value.Check(Started, found) && isThisBoot(found.boot) ? found : null;
    const launch = this.#launch;
    if (launch === null || !this.isAlive()) return;
    // The earlier agent may have ended during a pause.
    void this.#signalGate("r").catch(() => undefined);
    try {
      await this.#daemon.connect(launch);
      await this.#daemon.configure(launch);
      await this.#daemon.export();
    } catch {
      const { setup } = launch;
      // A mirrored daemon does not start while its replica is down, which `fault` reports.
      await this.replace(setup.mode === "alone" ? { ...setup, tracksChanges: false } : setup).catch(
        () => undefined,
      );
    }
  }

  isAlive(): boolean {
    return !this.#isChanging && this.#signal("");
  }

  isMounted(): boolean {
    return this.#started !== null && this.device.isMounted();
  }

  async start(volume: Volume, setup: Setup): Promise<void> {
    const file = this.#deps.fileOf(volume);
    this.#isChanging = true;
    // The daemons have the agent's group.
    await this.#control.makeDirectory(0o770);
    await using opened = await WorkloadPath.entry(file).open();
    await opened.chmod(0o660);
    await this.#save({
      boot: currentBoot(),
      setup,
      generation: newGeneration(),
      isDirect: supportsDirectIo(file),
    });
    const launch = this.#launch;
    if (launch !== null) await this.#daemon.configure(launch);
    const listen = setup.mode === "replica" && { listen: { host: setup.host, port: setup.port } };
    const copy = { name: this.name, role: ROLES[setup.mode], control: this.#control.text, file, ...listen };
    try {
      await this.#deps.root({ do: "container-volume", to: "start", ...copy }, copy.control);
      if (launch !== null) await this.#daemon.connect(launch);
      if (setup.mode === "alone" && setup.tracksChanges) await this.#daemon.trackChanges();
      this.#isChanging = false;
    } catch (error) {
      await this.stop();
      throw isHostDelay(error) ? error : new StartFailure(errorMessage(error), { cause: error });
    }
  }

  async replace(setup: ReplicatedSetup): Promise<void> {
    if (this.#started === null) throw new Error("the volume is not served");
    const launch = { ...this.#started, setup, generation: newGeneration() };
    const tracksChanges = setup.mode === "alone" && setup.tracksChanges;
    await this.#save(launch);
    await this.#daemon.configure(launch, { isExported: !tracksChanges });
    this.#signal("\n");
    await this.#daemon.connect(launch);
    if (!tracksChanges) return;
    await this.#daemon.trackChanges();
    // In this order, a daemon that dies at any point leaves an exported successor, or makes this call fail.
    await this.#daemon.configure(launch);
    await this.#daemon.export();
  }

  async stop(): Promise<void> {
    this.#isChanging = true;
    this.#daemon[Symbol.dispose]();
    // A start that an earlier agent has requested finds no key and no arguments.
    for (const name of ["keys.psk", "arguments"]) await this.#control.below(name).remove();
    await this.#deps.root({ do: "container-volume", to: "stop", name: this.name }, this.#control.text);
    await this.#record.remove();
    this.#started = null;
  }

  async pause(signal: AbortSignal): Promise<AsyncDisposable> {
    // An unmount may still be writing its superblock.
    for (
      let before = -1;
      !this.isMounted() && before !== this.device.writes().completed;
      await sleep(30, undefined, { signal })
    )
      before = this.device.writes().completed;
    await using paused = new AsyncDisposableStack();
    this.#pauses += 1;
    paused.defer(() => {
      this.#pauses -= 1;
      this.#noteProgress();
      // nbdkit reads this only once the writes before the pause have completed.
      void this.#signalGate("r").catch(() => undefined);
    });
    await this.#signalGate("p", AbortSignal.any([signal, AbortSignal.timeout(PAUSE_TIMEOUT_MS)]));
    return paused.move();
  }

  changes(): Promise<BlockRange[] | null> {
    return this.#daemon.changes().catch(() => null);
  }

  async fault(): Promise<Fault | null> {
    const launch = this.#launch;
    // The daemon's supervisor has restarted it.
    if (launch !== null && this.#daemon.isDisconnected)
      void this.#daemon.connect(launch).catch(() => undefined);
    if (this.#daemon.fault !== null) return this.#daemon.fault;
    const [{ completed, pending }, nowMs] = [this.device.writes(), performance.now()];
    const isSilent = (await this.#control.below("silent").stat()) !== null;
    const hasProgressed = completed !== this.#progress.completed;
    this.#silentSinceMs = isSilent && !hasProgressed ? (this.#silentSinceMs ?? nowMs) : null;
    if (hasProgressed || pending === 0 || this.#pauses > 0) this.#noteProgress();
    const stuckMs = nowMs - this.#progress.atMs;
    if (this.#silentSinceMs !== null)
      return stuckMs >= TIMEOUT_MS.stuck || nowMs - this.#silentSinceMs >= TIMEOUT_MS.idle ? "replica" : null;
    if (stuckMs < TIMEOUT_MS.responsive) return null;
    // The replica's disk hangs, unless this host's own does.
    const probe = this.#directory.below("probe").write("");
    return (await Promise.race([probe.then(() => true), sleep(TIMEOUT_MS.stuck, false)])) ? "replica" : null;
  }

  /** Runs volume-file-system.sh. */
  fileSystem(
    action: { readonly to: "measure" } | { readonly to: "grow"; readonly size: number },
  ): Promise<string> {
    return this.#deps.root({ do: "container-volume", name: this.name, ...action }, this.#control.text);
  }

  [Symbol.dispose](): void {
    this.#daemon[Symbol.dispose]();
  }

  get #record(): WorkloadPath {
    return this.#directory.below("started.json");
  }

  get #launch(): Launch | null {
    const started = this.#started;
    const setup = started?.setup;
    return started !== null && (setup?.mode === "alone" || setup?.mode === "mirrored")
      ? { ...started, setup }
      : null;
  }

  async #save(started: Started): Promise<void> {
    await this.#record.write(JSON.stringify(started));
    this.#started = started;
    this.#silentSinceMs = null;
    this.#noteProgress();
    if (!("key" in started.setup)) return;
    for (const [name, text] of Object.entries(tlsKeyFiles(started.setup.key)))
      await writeForDaemons(this.#control.below(name), text);
  }

  #noteProgress(): void {
    this.#progress = { completed: this.device.writes().completed, atMs: performance.now() };
  }

  /** Writes to the FIFO of the copy's processes, and returns whether they exist. */
  #signal(text: string): boolean {
    try {
      using opened = new DisposableStack();
      const fd = opened.adopt(
        openSync(join(this.#control.text, "signals"), O_WRONLY | O_NONBLOCK | O_NOFOLLOW),
        closeSync,
      );
      return fstatSync(fd).isFIFO() && writeSync(fd, text) === text.length;
    } catch {
      return false;
    }
  }

  /** Sends a command of nbdkit-pause-filter(1), and waits until it is in effect. */
  async #signalGate(command: "p" | "r", signal = AbortSignal.timeout(PAUSE_TIMEOUT_MS)): Promise<void> {
    const socket = this.#control.below("pause.sock").connectSync();
    try {
      socket.write(command);
      await once(socket, "data", { signal });
    } finally {
      socket.on("error", () => undefined).destroy();
    }
  }
}

function supportsDirectIo(file: string): boolean {
  try {
    closeSync(openSync(file, O_RDONLY | O_DIRECT | O_NOFOLLOW));
    return true;
  } catch {
    return false;
  }
}
