import { randomBytes } from "node:crypto";
import { addAbortListener } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";

import { Type } from "typebox";

import { dirtyBlocks } from "#agent/instances/drivers/qemu/disk-extents.ts";
import { QmpClient } from "#agent/instances/drivers/qemu/qmp-client.ts";
import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { BLOCK_BYTES, type BlockRange } from "#shared/instances/block-ranges.ts";
import type { Fault, ReplicatedSetup } from "./copy-interface.ts";
import { daemonArguments, EXPORT, MONITOR_SOCKET, NBD_SOCKET, OWN_NODE } from "./daemon-arguments.ts";

const CONNECT = { everyMs: 10, timeoutMs: 4000 };
const [BITMAP, SNAPSHOT] = ["changes", "snapshot"];
/** nbdkit repeats a failed request every second, so a fault that lasts is reported again within this time. */
const FAULT_MS = 2500;

const Chardevs = Type.Array(Type.Object({ label: Type.String() }));
const Exports = Type.Array(Type.Object({ id: Type.String() }));

export const newGeneration = (): string => `g${randomBytes(8).toString("hex")}`;

/** Replaces a file that the daemons read through the agent's group. It need not outlast a reboot. */
export async function writeForDaemons(path: WorkloadPath, text: string): Promise<void> {
  const draft = WorkloadPath.entry(`${path.text}.new`);
  await draft.remove();
  await using file = await draft.open("create");
  await file.writeFile(text);
  await file.chmod(0o640);
  await draft.moveTo(path);
}

/** What decides a daemon's arguments. */
export interface Launch {
  readonly setup: ReplicatedSetup;
  readonly generation: string;
  readonly isDirect: boolean;
}

/** The agent's end of a volume's qemu-storage-daemon; see agent/privileged/volumes/storage-daemon.sh. */
export class StorageDaemon implements Disposable {
  readonly #control: WorkloadPath;
  readonly #onFault: () => void;
  #monitor: QmpClient | null = null;
  #connecting: AbortController | null = null;
  readonly #failedMs: Record<Fault, number> = { own: -Infinity, replica: -Infinity };

  constructor(control: WorkloadPath, onFault: () => void) {
    this.#control = control;
    this.#onFault = onFault;
  }

  /** Writes the arguments of the next daemon. */
  async configure({ setup, ...options }: Launch, { isExported = true } = {}): Promise<void> {
    const lines = daemonArguments(setup, { ...options, isExported });
    await writeForDaemons(this.#control.below("arguments"), `${lines.join("\n")}\n`);
  }

  /** Waits for the daemon with these arguments. A later call, or disposal, ends the wait. */
  async connect({ generation }: Launch): Promise<void> {
    this[Symbol.dispose]();
    const attempt = (this.#connecting = new AbortController());
    const signal = AbortSignal.any([attempt.signal, AbortSignal.timeout(CONNECT.timeoutMs)]);
    try {
      while (this.#monitor === null) {
        this.#monitor = await this.#open(generation, signal).catch(() =>
          sleep(CONNECT.everyMs, null, { signal }),
        );
      }
    } catch (error) {
      throw new Error("the volume's storage daemon did not start", { cause: error });
    } finally {
      if (this.#connecting === attempt) this.#connecting = null;
    }
  }

  get isDisconnected(): boolean {
    return this.#connecting === null && this.#monitor?.isOpen !== true;
  }

  /** Returns the copy that has just failed a request. This host's own outweighs the replica. */
  get fault(): Fault | null {
    return (
      (["own", "replica"] as const).find((copy) => performance.now() - this.#failedMs[copy] < FAULT_MS) ??
      null
    );
  }

  /** Begins to record writes. Call before any can reach this daemon. */
  async trackChanges(): Promise<void> {
    await this.#connected.execute("block-dirty-bitmap-add", {
      node: OWN_NODE,
      name: BITMAP,
      granularity: BLOCK_BYTES,
    });
  }

  /** Lets nbdkit reach a daemon that was started without its export. */
  async export(): Promise<void> {
    const exports = await this.#connected.query("query-block-exports", Exports);
    if (!exports.some(({ id }) => id === EXPORT.id))
      await this.#connected.execute("block-export-add", { ...EXPORT, "node-name": OWN_NODE });
  }

  /** Returns null if this daemon has not recorded its writes. The copy of the bitmap ends with the daemon. */
  async changes(): Promise<BlockRange[] | null> {
    const [monitor, name] = [this.#connected, `${SNAPSHOT}-${newGeneration()}`];
    await monitor.execute("block-dirty-bitmap-add", {
      node: OWN_NODE,
      name,
      granularity: BLOCK_BYTES,
      disabled: true,
    });
    try {
      await monitor.execute("block-dirty-bitmap-merge", { node: OWN_NODE, target: name, bitmaps: [BITMAP] });
    } catch {
      return null;
    }
    await monitor.execute("block-export-add", {
      type: "nbd",
      id: name,
      name,
      "node-name": OWN_NODE,
      bitmaps: [name],
    });
    await using socket = await this.#control.below(NBD_SOCKET).openSocket();
    return await dirtyBlocks(socket.fd, { name, bitmap: name });
  }

  get #connected(): QmpClient {
    if (this.#monitor === null) throw new Error("the volume's storage daemon is not running");
    return this.#monitor;
  }

  async #open(generation: string, signal: AbortSignal): Promise<QmpClient> {
    using opened = new DisposableStack();
    const socket = opened.adopt(
      this.#control.below(MONITOR_SOCKET).connectSync(),
      (one) => void one.destroy(),
    );
    using _listening = addAbortListener(signal, () => socket.destroy());
    const monitor = await QmpClient.open(socket);
    if (!(await monitor.query("query-chardev", Chardevs)).some(({ label }) => label === generation))
      throw new Error("the former daemon is still running");
    signal.throwIfAborted();
    monitor.onEvent((event, data) => {
      const copy = data["node-name"] === OWN_NODE ? "own" : "replica";
      // The replica refuses all reads on purpose.
      if (event !== "QUORUM_REPORT_BAD" || (copy === "replica" && data["type"] === "read")) return;
      this.#failedMs[copy] = performance.now();
      this.#onFault();
    });
    opened.move();
    return monitor;
  }

  [Symbol.dispose](): void {
    this.#connecting?.abort();
    this.#monitor?.[Symbol.dispose]();
    this.#monitor = null;
    Object.assign(this.#failedMs, { own: -Infinity, replica: -Infinity });
  }
}
