import { Type } from "typebox";

import { BLOCK_BYTES, type BlockRange } from "#shared/instances/block-ranges.ts";
import { backendName, diskBackend, fileName, type VmDisk } from "#shared/instances/qemu-config.ts";
import { dirtyBlocks } from "./disk-extents.ts";
import type { QemuWorkDir } from "./working-directory.ts";
import { loadKey, statusOf } from "./migration.ts";
import { nbdClient, requireReachable } from "./peer-connections.ts";
import type { QmpClient } from "./qmp-client.ts";
import { blockNodeNamesOf } from "./block-queries.ts";

// QMP commands that replicate every guest write to a second host. A two-vote quorum node sits between each disk and its
// file: if the replica fails a write, the guest pauses until the agent lets it continue unreplicated. QEMU's own mirror
// job would acknowledge such a write.

const MIB = 1024 * 1024;
const EIO = 5;
const KEY = "replica-key";
/** Names of the dirty bitmap of writes since the replica was last in sync, and of its readable snapshot. */
const CHANGES = "changes";
const CHANGES_SNAPSHOT = "changes-so-far";
/** Block node names encode the replica's epoch and port, so the agent need not persist them. */
const REMOTE_NODE_NAME = /^far\d+-(\d+)-(\d+)$/;
const MIRROR_NODE_NAME = /^(?:both|far|near|none)\d/;

const Nodes = Type.Array(
  Type.Object({
    "node-name": Type.String(),
    "dirty-bitmaps": Type.Optional(Type.Array(Type.Object({ name: Type.Optional(Type.String()) }))),
  }),
);

/** The disk replica that a guest's writes are mirrored to. */
export interface Attachment {
  readonly epoch: number;
  readonly port: number;
}

interface Deps {
  /** See `InstanceNetwork`. */
  readonly permit: (host: string, port: number) => Promise<Disposable | undefined>;
  /** A dedicated QMP connection, because the main one may be busy with a migration. */
  readonly monitor: QmpClient;
  readonly home: QemuWorkDir;
  readonly disks: () => Promise<readonly VmDisk[]>;
  /** Writes a TLS pre-shared key for QEMU and returns its directory. */
  readonly writeKey: (key: string) => Promise<string>;
  /** Name of the socket in QEMU's working directory through which dirty bitmaps are read. */
  readonly socket: string;
}

/** Exports these disks as writable over NBD, to clients that have the TLS key. */
export async function serveDisks(
  monitor: QmpClient,
  disks: readonly VmDisk[],
  at: { readonly host: string; readonly port: number; readonly keyDirectory: string },
): Promise<void> {
  await monitor.tryExecute("nbd-server-stop");
  await loadKey(monitor, KEY, at.keyDirectory, "server");
  const addr = { type: "inet", data: { host: at.host, port: String(at.port) } };
  await monitor.execute("nbd-server-start", { addr, "tls-creds": KEY });
  // Acknowledged writes must survive a power loss, because a resync sends only later writes.
  const options = { type: "nbd", writable: true, writethrough: true };
  for (const disk of disks) {
    const node = backendName(disk);
    await monitor.execute("block-export-add", { ...options, id: node, "node-name": node, name: disk.uuid });
  }
}

/** Starts recording written blocks in a dirty bitmap. Idempotent. */
export async function trackDirtyBlocks(monitor: QmpClient, disks: readonly VmDisk[]): Promise<void> {
  for (const node of disks.map(backendName))
    await monitor.tryExecute("block-dirty-bitmap-add", { node, name: CHANGES, granularity: BLOCK_BYTES });
}

/** Waits for all in-flight writes. QEMU drains them before a transaction and does nothing else meanwhile. */
export function drain(monitor: QmpClient): Promise<void> {
  return monitor.execute("transaction", { actions: [] });
}

/** Controls replication of a running VM's disks to a second host. Steps can be repeated after an agent crash. */
export class DiskMirror implements AsyncDisposable {
  readonly #deps: Deps;

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  disks(): Promise<readonly VmDisk[]> {
    return this.#deps.disks();
  }

  status(): Promise<string> {
    return statusOf(this.#deps.monitor);
  }

  /** Subscribes to QEMU events. `failed` fires when an epoch's disk replica fails a write, maybe a second late. */
  listen(on: { readonly failed: (epoch: number) => void; readonly poweredOff: () => void }): void {
    this.#deps.monitor.onEvent((event, data) => {
      const [, epoch] = REMOTE_NODE_NAME.exec(String(data["node-name"])) ?? [];
      if (event === "QUORUM_REPORT_BAD" && epoch !== undefined && data["type"] !== "read")
        on.failed(Number(epoch));
      if (event === "SHUTDOWN" && data["reason"] === "guest-shutdown") on.poweredOff();
    });
  }

  async attachment(): Promise<Attachment | null> {
    const names = await this.#nodes();
    const [, epoch = 0, port = 0] = names.map((name) => REMOTE_NODE_NAME.exec(name)).find(Boolean) ?? [];
    return names.length === 0 ? null : { epoch: Number(epoch), port: Number(port) };
  }

  async attach(to: Attachment & { readonly host: string; readonly key: string }): Promise<void> {
    const { monitor, writeKey } = this.#deps;
    await requireReachable(to);
    using _permit = await this.#deps.permit(to.host, to.port);
    await loadKey(monitor, KEY, await writeKey(to.key), "client");
    for (const disk of await this.disks()) {
      const far = `far${disk.slot}-${to.epoch}-${to.port}`;
      const [both, near] = [`both${disk.slot}`, `near${disk.slot}`];
      const image = nbdClient(monitor, to, disk.uuid, KEY);
      // The disk replica may be stale, so a failed local read must not fall back to it.
      const unreadable = { event: "read_aio", iotype: "read", errno: EIO };
      // A snapshot would otherwise ask the replica about each MiB, which takes 40 ms over TLS.
      const unmapped = { event: "none", iotype: "block-status", errno: EIO };
      const file = { driver: "blkdebug", image, "inject-error": [unreadable, unmapped] };
      await monitor.execute("blockdev-add", raw(far, file));
      // A quorum node cannot share a child with another writer, so it starts on a placeholder and takes over the file
      // and the guest in one step.
      await monitor.execute("blockdev-add", raw(near, nullDeviceFor(disk)));
      const quorum = { driver: "quorum", "vote-threshold": 2, "read-pattern": "fifo" };
      await monitor.execute("blockdev-add", { ...quorum, "node-name": both, children: [near, far] });
      await monitor.execute("blockdev-reopen", {
        options: [diskBackend(disk, { node: both }), raw(near, fileName(disk))],
      });
    }
  }

  /** Disconnects QEMU from the disk replica. Writes then fail instead of waiting, and the first pauses the guest. */
  disconnect(): Promise<void> {
    return this.#deps.monitor.yank();
  }

  /** Stops replicating the VM's disks. Call only once the registry marks the disk replica as behind. */
  async detach(): Promise<void> {
    const { monitor } = this.#deps;
    const names = await this.#nodes();
    for (const disk of await this.disks()) {
      const [both, near] = [`both${disk.slot}`, `near${disk.slot}`];
      const [voter, rest] = [`none${disk.slot}-voter`, `none${disk.slot}-rest`];
      if (!names.includes(both)) continue;
      for (const name of [voter, rest])
        await monitor.tryExecute("blockdev-add", { ...nullDeviceFor(disk), "node-name": name });
      // QEMU flushes a quorum block node before removing it, which needs two working children.
      await monitor.tryExecute("x-blockdev-change", { parent: both, node: voter });
      const options = [diskBackend(disk, { node: fileName(disk) }), raw(near, rest)];
      await monitor.execute("blockdev-reopen", { options });
    }
    // Alphabetical order deletes each block node before the nodes it references.
    for (const name of (await this.#nodes()).toSorted())
      await monitor.execute("blockdev-del", { "node-name": name });
  }

  resume(): Promise<void> {
    return this.#deps.monitor.execute("cont");
  }

  async track(): Promise<void> {
    await trackDirtyBlocks(this.#deps.monitor, await this.disks());
  }

  /** Drops the dirty bitmaps once the replica is in sync again. */
  async untrack(): Promise<void> {
    for (const node of (await this.disks()).map(backendName))
      await this.#deps.monitor.tryExecute("block-dirty-bitmap-remove", { node, name: CHANGES });
  }

  /** Returns a disk's blocks written since its replica was last in sync, or null if they were not tracked. */
  async changesOf(uuid: string): Promise<BlockRange[] | null> {
    const { monitor, home, socket } = this.#deps;
    const [node] = (await this.disks()).filter((disk) => disk.uuid === uuid).map(backendName);
    const all = await monitor.query("query-named-block-nodes", Nodes, { flat: true });
    const bitmaps = all.find((one) => one["node-name"] === node)?.["dirty-bitmaps"] ?? [];
    if (!bitmaps.some(({ name }) => name === CHANGES)) return null;
    const copy = { node, name: CHANGES_SNAPSHOT };
    const cleanUp = async (): Promise<void> => {
      await monitor.tryExecute("nbd-server-stop");
      await monitor.tryExecute("block-dirty-bitmap-remove", copy);
      await home.remove(socket);
    };
    await cleanUp();
    try {
      await monitor.execute("block-dirty-bitmap-add", { ...copy, granularity: BLOCK_BYTES, disabled: true });
      await monitor.execute("block-dirty-bitmap-merge", {
        node,
        target: CHANGES_SNAPSHOT,
        bitmaps: [CHANGES],
      });
      await monitor.execute("nbd-server-start", { addr: { type: "unix", data: { path: socket } } });
      const options = {
        type: "nbd",
        id: CHANGES,
        name: CHANGES,
        "node-name": node,
        bitmaps: [CHANGES_SNAPSHOT],
      };
      await monitor.execute("block-export-add", options);
      await using found = await home.socket(socket);
      return await dirtyBlocks(found.fd, { name: CHANGES, bitmap: CHANGES_SNAPSHOT });
    } finally {
      await cleanUp();
    }
  }

  drain(): Promise<void> {
    return drain(this.#deps.monitor);
  }

  async whilePaused(work: () => Promise<unknown>): Promise<void> {
    if ((await this.status()) !== "running") throw new Error("the VM is paused");
    await this.#deps.monitor.execute("stop");
    try {
      await work();
    } finally {
      await this.resume();
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#deps.monitor[Symbol.dispose]();
  }

  async #nodes(): Promise<string[]> {
    return (await blockNodeNamesOf(this.#deps.monitor)).filter((name) => MIRROR_NODE_NAME.test(name));
  }
}

const raw = (name: string, file: string | object) => ({ driver: "raw", "node-name": name, file });
const nullDeviceFor = ({ size }: VmDisk) => ({ driver: "null-co", size: size * MIB });
