import {
  StartFailure,
  type CopyFile,
  type DataPath,
  type Fault,
  type ReplicatedSetup,
  type Setup,
} from "#agent/instances/volumes/copy-interface.ts";
import type { BlockRange } from "#shared/instances/block-ranges.ts";
import type { Volume } from "#shared/registry/records/volume.ts";
import { CopyModel, newDaemon, type Service } from "./machine.ts";
import type { AgentProcess } from "./process.ts";

const TIMEOUT_MS = { connect: 4000, pause: 5000 };
const FAULT_MS = 2500;
const SILENCE_MS = { stuck: 1200, idle: 2500 };

/** Models agent/instances/volumes/data-path.ts. */
export class DataPathModel implements DataPath {
  setup: Setup | null = null;
  isChanging = false;
  readonly #process: AgentProcess;
  readonly #id: string;

  constructor(process: AgentProcess, id: string) {
    [this.#process, this.#id] = [process, id];
  }

  async adopt(): Promise<void> {
    await this.#process.step("adopt");
    const [setup, service] = [this.#process.machine.started.get(this.#id), this.#service];
    this.setup = setup ?? null;
    if (service === undefined || (setup?.mode !== "alone" && setup?.mode !== "mirrored")) return;
    service.isPaused = false;
    if (service.daemon.setup === setup && this.#process.machine.isRunning) service.daemon.isExported = true;
    else
      await this.replace(setup.mode === "alone" ? { ...setup, tracksChanges: false } : setup).catch(() => {});
  }

  isAlive(): boolean {
    return !this.isChanging && this.#service !== undefined;
  }

  isMounted(): boolean {
    const service = this.#service;
    if (service === undefined || service.daemon.setup.mode === "replica") return false;
    return this.#process.machine.isUserRunning || service.write !== null;
  }

  async start(_volume: Volume, setup: Setup): Promise<void> {
    const { machine } = this.#process;
    this.isChanging = true;
    await this.#save(setup, "start");
    await this.#process.step("run");
    const file = machine.files.get(this.#id);
    if (file === undefined || machine.areStartsFailing || this.#service !== undefined) {
      await this.stop();
      throw new StartFailure("the processes did not start");
    }
    const { daemon } = machine.start(this.#id, file, setup);
    await this.#process.step("connect");
    if (setup.mode === "alone" && setup.tracksChanges) daemon.bitmap = new Set();
    this.isChanging = false;
  }

  async replace(setup: ReplicatedSetup): Promise<void> {
    if (this.setup === null) throw new Error("the volume is not served");
    const tracksChanges = setup.mode === "alone" && setup.tracksChanges;
    await this.#save(setup, "replace");
    await this.#process.step("signal");
    const daemon = newDaemon(setup, !tracksChanges);
    if (this.#service !== undefined) this.#process.machine.replaceDaemon(this.#service, daemon);
    await this.#process.until(() => this.#service?.daemon === daemon, TIMEOUT_MS.connect);
    if (!tracksChanges) return;
    await this.#process.step("track");
    daemon.bitmap = new Set();
    await this.#process.step("export");
    if (this.#service?.daemon !== daemon) throw new Error("the daemon has exited");
    daemon.isExported = true;
  }

  async stop(): Promise<void> {
    const { machine } = this.#process;
    this.isChanging = true;
    await this.#process.step("stop");
    if (this.#service !== undefined) machine.kill(this.#service);
    await this.#process.step("forget");
    machine.started.delete(this.#id);
    this.setup = null;
  }

  async pause(signal: AbortSignal): Promise<AsyncDisposable> {
    await this.#process.step("pause");
    const service = this.#service;
    if (service === undefined) throw new Error("nbdkit is not running");
    await using paused = new AsyncDisposableStack();
    service.isPaused = true;
    paused.defer(() => void (service.isPaused = false));
    const isDrained = (): boolean =>
      this.#service === service && this.#process.machine.isRunning && !service.write?.sent;
    await this.#process.until(isDrained, TIMEOUT_MS.pause, signal);
    return paused.move();
  }

  async changes(): Promise<BlockRange[] | null> {
    await this.#process.step("changes");
    const bitmap = this.#service?.daemon.bitmap ?? null;
    return bitmap && [...bitmap].map((block) => [block, block + 1]);
  }

  fault(): Promise<Fault | null> {
    const [service, nowMs] = [this.#service, this.#process.clock.monotonicMs()];
    if (service === undefined) return Promise.resolve(null);
    const failed = (["own", "replica"] as const).find(
      (copy) => nowMs - service.daemon.failedMs[copy] < FAULT_MS,
    );
    const timeoutMs = service.write === null ? SILENCE_MS.idle : SILENCE_MS.stuck;
    const isSilent = nowMs - (service.silentSinceMs ?? nowMs) >= timeoutMs;
    return Promise.resolve(failed ?? (isSilent ? "replica" : null));
  }

  get #service(): Service | undefined {
    return this.#process.machine.services.get(this.#id);
  }

  async #save(setup: Setup, what: string): Promise<void> {
    await this.#process.step(`${what} ${this.#id} ${setup.mode}`);
    this.#process.machine.started.set(this.#id, setup);
    this.setup = setup;
  }
}

/** Models agent/instances/volumes/volume-files.ts. */
export class FilesModel implements CopyFile {
  readonly #process: AgentProcess;

  constructor(process: AgentProcess) {
    this.#process = process;
  }

  inspect({ id, made }: Volume): ReturnType<CopyFile["inspect"]> {
    const file = this.#process.machine.files.get(id);
    const isLost = file === undefined || (made && file.unfinished !== undefined);
    return Promise.resolve({ state: isLost ? "lost" : file.isFormatted ? "whole" : "blank", usedMib: 1 });
  }

  async prepare({ id, name, made, size }: Volume): Promise<void> {
    await this.#write("prepare");
    if (name !== undefined && !made) this.#process.machine.files.set(id, new CopyModel());
    const file = this.open(id);
    file.grow(size);
    file.isFormatted = true;
  }

  claim(): Promise<void> {
    return this.#write("claim");
  }

  async sync({ id }: Volume): Promise<void> {
    await this.#write("sync");
    this.open(id).sync();
  }

  async prepareReplica({ id, size, replica }: Volume): Promise<boolean> {
    const [{ files }, madeAt] = [this.#process.machine, replica?.madeAt];
    await this.#write("prepare the replica");
    if (madeAt !== undefined && files.get(id)?.unfinished !== madeAt) files.delete(id);
    await this.#write("create the replica");
    if (!files.has(id)) files.set(id, Object.assign(new CopyModel(), { unfinished: madeAt ?? 0 }));
    this.open(id).grow(size);
    return this.open(id).unfinished === undefined;
  }

  async resumeReplica(volume: Volume): Promise<void> {
    await this.#write("resume the replica");
    if ((await this.inspect(volume)).state !== "whole") throw new Error("the replica's file is lost");
    this.open(volume.id).grow(volume.size);
  }

  async remove(id: string): Promise<boolean> {
    await this.#process.step(`remove ${id}`);
    this.#process.machine.files.delete(id);
    return true;
  }

  diskOf({ id, size }: Volume) {
    return { uuid: id, path: id, size };
  }

  directoryOf(id: string): string {
    return id;
  }

  open(id: string): CopyModel {
    const file = this.#process.machine.files.get(id);
    if (file === undefined) throw new Error("the file does not exist");
    return file;
  }

  async #write(what: string): Promise<void> {
    await this.#process.step(what);
    if (this.#process.machine.isDiskFailing) throw new Error("the disk is full");
  }
}
