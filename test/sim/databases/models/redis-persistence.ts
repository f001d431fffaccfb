import { LogFile } from "./disk.ts";
import type { Write } from "./engine-model.ts";
import { WORK_DIR, type Machine } from "./machine.ts";

export const AOF_NAME = "appendonly.aof";
export const DUMP_NAME = "dump.rdb";
const AOF_PATH = `${WORK_DIR}/${AOF_NAME}`;
const DUMP_PATH = `${WORK_DIR}/${DUMP_NAME}`;

/** A command in the append-only file or the replication stream. Only a `Write` changes data. */
export type Command = Write | { readonly bytes: number };

/** Precedes the first write in a file or stream. The two do not get it at the same points. */
export const SELECT: Command = { bytes: 23 };

export function isWrite(command: Command): command is Write {
  return "key" in command;
}

/** A Redis process's data: in memory, in the append-only file (AOF) and in the RDB dump. */
export class RedisPersistence {
  data: Write[];
  /** `initial`: the file on disk is stale until the rewrite ends. */
  aof: "off" | "initial" | "on";
  /** Commands that a full disk has refused. */
  unwritten: Command[] = [];
  hasSaveFailed = false;
  loadsUntilMs: number;
  readonly #machine: Machine;
  #rewriteEndsMs: number | null = null;
  #hasRewriteFailed = false;
  #hasSelected = false;
  #syncedMs: number;

  constructor(machine: Machine, isAppendOnly: boolean) {
    this.#machine = machine;
    this.#syncedMs = machine.world.nowMs;
    const aof = isAppendOnly ? this.#file : null;
    this.aof = aof === null ? "off" : "on";
    this.data = (aof ?? machine.disk.logAt<Command>(DUMP_PATH))?.entries.filter(isWrite) ?? [];
    this.loadsUntilMs = this.data.length === 0 ? 0 : machine.world.copyEndsMs();
  }

  get isLoading(): boolean {
    return this.#machine.world.nowMs < this.loadsUntilMs;
  }

  /** Whether a power cut now would lose nothing. */
  get isDurable(): boolean {
    return this.aof === "on" && this.unwritten.length === 0 && this.#file?.isSynced === true;
  }

  get #file(): LogFile<Command> | null {
    return this.#machine.disk.logAt(AOF_PATH);
  }

  apply(write: Write, syncs: boolean): void {
    this.data.push(write);
    if (this.aof !== "on") return;
    if (!this.#hasSelected) this.unwritten.push(SELECT);
    this.#hasSelected = true;
    this.unwritten.push(write);
    this.#flush();
    if (syncs) this.#file?.sync();
  }

  setAppendOnly(isOn: boolean): void {
    if (isOn === (this.aof !== "off")) return;
    this.#file?.sync();
    this.aof = isOn ? "initial" : "off";
    this.unwritten = [];
    this.#rewriteEndsMs = null;
    this.rewrite();
  }

  rewrite(): void {
    const { world } = this.#machine;
    if (this.aof !== "off") this.#rewriteEndsMs ??= world.copyEndsMs() + world.prng.below(600);
  }

  save(history: string, offset: number): void {
    const { disk, world, time } = this.#machine;
    const ctime = Math.floor((Date.UTC(2026, 0, 1) + world.nowMs + time.wallOffsetMs) / 1000);
    const fields = ["ctime", ctime, "repl-id", history, "repl-offset", offset].map(String);
    const header = fields.map((text) => String.fromCharCode(text.length) + text).join("");
    this.hasSaveFailed = disk.isFull;
    if (!disk.isFull) disk.files.set(DUMP_PATH, new LogFile(this.data, header));
  }

  /** Begins to load a full sync. The append-only file keeps the old data until it is rewritten. */
  replace(data: readonly Write[], history: string, offset: number): void {
    this.setAppendOnly(false);
    this.data = [...data];
    this.save(history, offset);
    if (data.length > 0) this.loadsUntilMs = this.#machine.world.copyEndsMs();
  }

  tick(): void {
    const { disk, world } = this.#machine;
    this.#flush();
    if (!disk.isFull) this.hasSaveFailed = false;
    if (world.nowMs - this.#syncedMs >= 1000) {
      this.#syncedMs = world.nowMs;
      this.#file?.sync();
    }
    if (this.#rewriteEndsMs === null || world.nowMs < this.#rewriteEndsMs) return;
    this.#hasRewriteFailed = disk.isFull;
    if (disk.isFull) return;
    disk.files.set(AOF_PATH, new LogFile(this.data));
    this.aof = "on";
    this.#rewriteEndsMs = null;
    this.#hasSelected = false;
  }

  info(): string[] {
    const status = (hasFailed: boolean) => (hasFailed ? "err" : "ok");
    if (this.isLoading) return ["loading:1", "aof_enabled:0", "db0:keys=1,expires=0"];
    return [
      "rdb_bgsave_in_progress:0",
      `rdb_last_bgsave_status:${status(this.hasSaveFailed)}`,
      `aof_enabled:${Number(this.aof !== "off")}`,
      `aof_rewrite_in_progress:${Number(this.#rewriteEndsMs !== null && !this.#hasRewriteFailed)}`,
      `aof_rewrite_scheduled:${Number(this.#rewriteEndsMs !== null && this.#hasRewriteFailed)}`,
      `aof_last_bgrewrite_status:${status(this.#hasRewriteFailed)}`,
      `aof_last_write_status:${status(this.unwritten.length > 0)}`,
      `aof_current_size:${this.#file?.bytes ?? 0}`,
      `aof_buffer_length:${this.unwritten.reduce((sum, { bytes }) => sum + bytes, 0)}`,
      "aof_pending_bio_fsync:0",
      ...(this.data.length === 0 ? [] : [`db0:keys=${this.data.length},expires=0`]),
    ];
  }

  #flush(): void {
    if (this.unwritten.length === 0 || this.#machine.disk.isFull) return;
    for (const command of this.unwritten.splice(0)) this.#file?.append(command);
  }
}
