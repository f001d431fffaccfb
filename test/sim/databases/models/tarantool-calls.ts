import type { ChangeRequest, StartRequest } from "#agent/databases/engines/tarantool/config-plan.ts";
import type { Option } from "#agent/databases/engines/tarantool/options.ts";
import type { InstanceState, Outcome, Vclock } from "#agent/databases/engines/tarantool/response-schemas.ts";
import { DEFAULT_OPTIONS, type TarantoolProcess } from "./tarantool-process.ts";
import { Applier, connectTo } from "./tarantool-replication.ts";
import { WAL_PATH } from "./tarantool-storage.ts";
import { QUORUM_OPTION } from "#shared/databases/ha/write-quorum.ts";

type Lease = NonNullable<TarantoolProcess["lease"]>;

const UNLOADED = { unavailable: "the replica has not loaded its data" };
const DISK_FULL = "Failed to write to disk";
/** How long queued writes may still wait for replicas when the primary is fenced. */
const QUEUE_MS = 100;

/** A model of the operations in calls.lua, mostly under their names there. */
export class TarantoolCalls {
  readonly #box: TarantoolProcess;
  readonly #startedMs: number;
  #options: readonly string[] = [];
  #primary: string | undefined;
  #isSafe = false;
  #loadedRows: number | null = null;
  /** Counts fences and promotions, so that a newer one cancels a promotion that still waits. */
  #requests = 0;
  #hasBeenWritable = false;
  #hasProbed = false;

  constructor(box: TarantoolProcess) {
    this.#box = box;
    this.#startedMs = box.machine.world.nowMs;
  }

  look(): InstanceState {
    const box = this.#box;
    const { disk, world, name } = box.machine;
    const process = { version: box.version, uptime: (world.nowMs - this.#startedMs) / 1000 };
    if (!box.isLoaded) return { ...process, status: "bare", has_data: disk.files.has(WAL_PATH) };
    if (box.isLoading) return { ...process, status: "loading" };
    this.#applyDurability();
    const { schema, vclock, wal, data } = box.storage;
    const diverged = box.appliers[0]?.diverged ?? null;
    return {
      ...process,
      status: "running",
      uuid: name,
      set_uuid: schema.setUuid,
      read_only: !box.isWritable,
      has_data: data.length > 0,
      position: { ...vclock },
      turn: schema.epochs.at(-1)?.number ?? 0,
      ...(this.#loadedRows === wal.entries.length && { is_as_loaded: true as const }),
      ...(this.#hasProbed && this.#isStuck() && { is_stuck: true as const }),
      ...(disk.isFull && { full: "disk" as const }),
      ...(diverged !== null && { diverged }),
      ...(this.#primary !== undefined && { master: this.#primary }),
      data_bytes: wal.bytes,
      is_safe: this.#isSafe,
      keeps_promise: this.#isSafe && schema.isSync,
      is_short: schema.isSync && !box.isReadOnly && !box.hasQuorum,
      writes_through: box.syncsWrites,
      requests_per_second: 0,
      connections: 0,
      replication: [
        ...box.appliers.flatMap((applier) => applier.status()),
        ...box.followers.map((uuid) => ({ uuid, downstream: { status: "follow" } })),
      ],
      cfg: { ...box.cfg },
      sources: box.appliers.map(({ uri }) => uri),
      options: [...this.#options],
      logins: [...schema.logins],
    };
  }

  async start(start: StartRequest & { readonly only_loads?: true }): Promise<Outcome> {
    const box = this.#box;
    const { machine } = box;
    const isNew = !machine.disk.files.has(WAL_PATH);
    if (box.isLoaded || (isNew && start.only_loads === true)) return {};
    const verdict = this.validate({
      options: Object.entries(start.cfg).map(([name, value]) => ({ name, value })),
    });
    if (verdict.refused !== undefined) return verdict;
    const [source] = (isNew ? start.sources : []).flatMap(({ uri }) => {
      const storage = connectTo(machine, uri)?.storage;
      return storage !== undefined && storage.schema.setUuid === start.set?.uuid ? [{ uri, storage }] : [];
    });
    if (isNew && start.set !== null && source === undefined && !start.founds)
      return { unavailable: "no source" };
    if (isNew && machine.disk.isFull) return { unavailable: DISK_FULL };
    box.load(source?.storage.wal.entries ?? []);
    box.isLoading = machine.world.copyMsMax > 0 && box.data.length > 0;
    if (box.isLoading) await this.#sleep(machine.world.copyEndsMs() - machine.world.nowMs);
    box.isLoading = false;
    Object.assign(box.cfg, start.cfg);
    this.#options = start.options;
    if (!isNew) this.#loadedRows = box.storage.wal.entries.length;
    else if (source !== undefined) box.appliers = [new Applier(box, source.uri, false)];
    else {
      this.#setSchema({ setUuid: start.set?.uuid ?? machine.name, logins: start.set?.logins ?? [] });
      box.storage.wal.sync();
    }
    return {};
  }

  validate({ options }: { readonly options: readonly Option[] }): Outcome {
    const wrong = options.find(({ name, value }) => {
      if (name === "listen" || value === null) return false;
      return typeof value !== typeof DEFAULT_OPTIONS[name] || (name === "checkpoint_count" && value === 0);
    });
    return wrong === undefined ? {} : { refused: { option: wrong.name, reason: "incorrect value" } };
  }

  async change(change: ChangeRequest): Promise<Outcome> {
    const box = this.#box;
    this.#primary = change.master;
    if (change.seals) await this.fence();
    if (change.founds !== null)
      this.#setSchema({ setUuid: change.founds.uuid, logins: change.founds.logins });
    const verdict = this.validate(change);
    if (verdict.refused !== undefined) return verdict;
    for (const { name, value } of change.options)
      Object.assign(box.cfg, { [name]: value ?? DEFAULT_OPTIONS[name] });
    this.#options = change.names;
    if (change.opens) this.#openWrites();
    if (change.logins !== null) this.#setSchema({ logins: change.logins });
    this.#isSafe = change.is_safe;
    box.syncsWrites = change.is_safe;
    if (change.sources !== null)
      box.appliers = change.sources.map((uri) => new Applier(box, uri, change.follows));
    for (const applier of box.appliers) {
      applier.isPrimary ||= change.follows;
      applier.tick();
    }
    return {};
  }

  async fence(): Promise<Outcome> {
    const box = this.#box;
    if (!box.isLoaded || box.isLoading) return UNLOADED;
    this.#requests += 1;
    box.lease = null;
    box.isReadOnly = true;
    if (this.#hasBeenWritable && box.storage.schema.isSync) await this.#sleep(QUEUE_MS);
    box.rollBack();
    return this.#loadedRows === box.storage.wal.entries.length ? {} : { position: { ...box.storage.vclock } };
  }

  async stopConfirming(): Promise<Outcome> {
    const box = this.#box;
    if (!box.isLoaded || box.isLoading) return UNLOADED;
    if (box.lease !== null || !box.isReadOnly) await this.fence();
    box.appliers = box.appliers.filter(({ diverged }) => diverged !== null);
    return {};
  }

  async promote({
    after,
    timeout,
    lease,
  }: {
    after: Vclock;
    timeout: number;
    lease?: Lease;
  }): Promise<Outcome> {
    const box = this.#box;
    const { uptimeMs } = box.machine;
    if (!box.isLoaded || box.isLoading) return UNLOADED;
    const request = (this.#requests += 1);
    const endsMs = uptimeMs() + timeout * 1000;
    while (!box.storage.reaches(after)) {
      if (uptimeMs() >= endsMs) return { behind: "the replica has not reached the position" };
      await this.#sleep(25);
      if (request !== this.#requests) return { behind: "a newer request canceled the promotion" };
    }
    if (lease !== undefined && uptimeMs() >= lease.ends) return { behind: "the primary lease has expired" };
    box.appliers = [];
    this.#hasProbed = true;
    if (this.#isStuck()) return { behind: "the replica stopped with unconfirmed writes" };
    if (box.machine.disk.isFull) return { behind: DISK_FULL };
    box.lease = lease ?? null;
    this.#openWrites();
    return {};
  }

  prolong({ term, ends }: Lease): Outcome {
    const { lease, machine } = this.#box;
    if (lease?.term !== term) return { prolonged: false };
    lease.ends = Math.max(lease.ends, ends);
    if (machine.uptimeMs() < lease.ends) this.#box.isReadOnly = false;
    return { prolonged: true };
  }

  write_out(): Outcome {
    return { written: true };
  }

  /** Whether its own writes were queued when the previous process ended. Without a quorum, only another primary can settle them. */
  #isStuck(): boolean {
    if (this.#box.cfg[QUORUM_OPTION] === 1) return false;
    return !this.#hasBeenWritable && this.#box.storage.queue.some(({ origin }) => origin === this.#box.id);
  }

  #openWrites(): void {
    const box = this.#box;
    const { queue, schema, vclock } = box.storage;
    const last = queue.at(-1);
    if (last !== undefined) box.commit({ type: "confirm", owner: last.origin, lsn: last.lsn });
    box.isReadOnly = false;
    this.#hasBeenWritable = true;
    const number = Math.max((schema.epochs.at(-1)?.number ?? 0) + 1, box.lease?.term ?? 0);
    this.#setSchema({ epochs: [...schema.epochs, { number, from: { ...vclock }, primary: box.id }] });
    this.#applyDurability();
  }

  #applyDurability(): void {
    const box = this.#box;
    if (!box.isReadOnly && box.storage.schema.isSync !== this.#isSafe && box.hasQuorum)
      box.commit({ type: "schema", schema: { isSync: this.#isSafe } });
  }

  #setSchema(schema: Partial<TarantoolProcess["storage"]["schema"]>): void {
    if (!this.#box.commit({ type: "schema", schema })) throw new Error(DISK_FULL);
  }

  #sleep(ms: number): Promise<void> {
    return new Promise((resolve) => this.#box.life.after(ms, resolve));
  }
}
