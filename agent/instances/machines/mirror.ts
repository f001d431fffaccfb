import { Type } from "typebox";

import { BLOCK_BYTES, type Run } from "#shared/instances/blocks.ts";
import { backendName, diskBackend, fileName, type MachineDisk } from "#shared/instances/machine.ts";
import { changedIn } from "./extents.ts";
import type { Home } from "./home.ts";
import { statusOf } from "./migration.ts";
import type { Monitor } from "./monitor.ts";

// What QEMU is told so that each write of a guest goes to two hosts. A quorum of two lies between the disk and its file: a write that the other host does not
// take fails, and the guest stands still with it until the agent lets it go on alone. QEMU's own mirror would answer that write all the same.

const MIB = 1024 * 1024;
const EIO = 5;
const KEY = "replica-key";
/** A bitmap of what was written since the replica was whole, and a copy of it that can be read. */
const CHANGES = "changes";
const CHANGES_SO_FAR = "changes-so-far";
/** The nodes say to whom they lead: so the next life of the agent needs no note of that. */
const FAR = /^far\d+-(\d+)-(\d+)$/;
const NODES = /^(?:both|far|near|none)\d/;

const Nodes = Type.Array(
  Type.Object({
    "node-name": Type.String(),
    "dirty-bitmaps": Type.Optional(Type.Array(Type.Object({ name: Type.Optional(Type.String()) }))),
  }),
);

/** Where the writes of a guest go, too. */
export interface Attachment {
  /** See Replica. */
  readonly epoch: number;
  readonly port: number;
}

interface Deps {
  /** One of its own: the other may be busy with a migration. */
  readonly monitor: Monitor;
  readonly home: Home;
  /** Those that it has now. */
  readonly disks: () => Promise<readonly MachineDisk[]>;
  /** Writes a key where QEMU reads it, and resolves with that folder. */
  readonly keep: (key: string) => Promise<string>;
  /** The name of a socket in its home. */
  readonly socket: string;
}

/** Takes the writes to these disks at that address, from whoever has the key in that folder. */
export async function serveDisks(
  monitor: Monitor,
  disks: readonly MachineDisk[],
  { host, port, keyFolder }: { readonly host: string; readonly port: number; readonly keyFolder: string },
): Promise<void> {
  await monitor.tellAnyway("nbd-server-stop");
  await useKey(monitor, keyFolder, "server");
  const addr = { type: "inet", data: { host, port: String(port) } };
  await monitor.tell("nbd-server-start", { addr, "tls-creds": KEY });
  // What it has answered has to survive a power cut here: only later writes are sent when it is back.
  const how = { type: "nbd", writable: true, writethrough: true };
  for (const disk of disks) {
    const node = backendName(disk);
    await monitor.tell("block-export-add", { ...how, id: node, "node-name": node, name: disk.uuid });
  }
}

/** Notes down what is written from now on, unless it does so already. */
export async function track(monitor: Monitor, disks: readonly MachineDisk[]): Promise<void> {
  for (const node of disks.map(backendName))
    await monitor.tellAnyway("block-dirty-bitmap-add", { node, name: CHANGES, granularity: BLOCK_BYTES });
}

/** Resolves once all writes that are under way have ended: QEMU waits for that before a transaction, and does nothing else meanwhile. */
export function drain(monitor: Monitor): Promise<void> {
  return monitor.tell("transaction", { actions: [] });
}

/** The disks of a guest that runs, and their replica. Each step may be done again after an agent has died in the middle of it. */
export class Mirror implements AsyncDisposable {
  readonly #deps: Deps;

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  disks(): Promise<readonly MachineDisk[]> {
    return this.#deps.disks();
  }

  status(): Promise<string> {
    return statusOf(this.#deps.monitor);
  }

  /** `failed`: the replica of that epoch has not taken a write; QEMU may tell that a second later. */
  listen(on: { readonly failed: (epoch: number) => void; readonly poweredOff: () => void }): void {
    this.#deps.monitor.onEvent((event, data) => {
      const [, epoch] = FAR.exec(String(data["node-name"])) ?? [];
      if (event === "QUORUM_REPORT_BAD" && epoch !== undefined && data["type"] !== "read")
        on.failed(Number(epoch));
      if (event === "SHUTDOWN" && data["reason"] === "guest-shutdown") on.poweredOff();
    });
  }

  async attachment(): Promise<Attachment | null> {
    const names = await this.#nodes();
    const [, epoch = 0, port = 0] = names.map((name) => FAR.exec(name)).find(Boolean) ?? [];
    return names.length === 0 ? null : { epoch: Number(epoch), port: Number(port) };
  }

  async attach(to: Attachment & { readonly host: string; readonly key: string }): Promise<void> {
    const { monitor, keep } = this.#deps;
    await useKey(monitor, await keep(to.key), "client");
    const server = { type: "inet", host: to.host, port: String(to.port) };
    for (const disk of await this.disks()) {
      const far = `far${disk.slot}-${to.epoch}-${to.port}`;
      const [both, near] = [`both${disk.slot}`, `near${disk.slot}`];
      const image = { driver: "nbd", server, export: disk.uuid, "tls-creds": KEY };
      // It may be behind: what cannot be read here must not be read there.
      const unreadable = { "inject-error": [{ event: "read_aio", iotype: "read", errno: EIO }] };
      const file = { driver: "blkdebug", image, ...unreadable };
      await monitor.tell("blockdev-add", raw(far, file));
      // A quorum shares no child with another writer: so it gets the file in the same moment in which it gets the guest.
      await monitor.tell("blockdev-add", raw(near, nothingLike(disk)));
      const quorum = { driver: "quorum", "vote-threshold": 2, "read-pattern": "fifo" };
      await monitor.tell("blockdev-add", { ...quorum, "node-name": both, children: [near, far] });
      await monitor.tell("blockdev-reopen", {
        options: [diskBackend(disk, { node: both }), raw(near, fileName(disk))],
      });
    }
  }

  /** No write waits for the replica any more: each fails, and the guest stands still at the first. */
  cut(): Promise<void> {
    return this.#deps.monitor.yank();
  }

  /** Only once the registry says that the replica is behind. */
  async detach(): Promise<void> {
    const { monitor } = this.#deps;
    const names = await this.#nodes();
    for (const disk of await this.disks()) {
      const [both, near] = [`both${disk.slot}`, `near${disk.slot}`];
      const [voter, rest] = [`none${disk.slot}-voter`, `none${disk.slot}-rest`];
      if (!names.includes(both)) continue;
      for (const name of [voter, rest])
        await monitor.tellAnyway("blockdev-add", { ...nothingLike(disk), "node-name": name });
      // It is flushed before it is taken out, and that needs two who agree.
      await monitor.tellAnyway("x-blockdev-change", { parent: both, node: voter });
      const options = [diskBackend(disk, { node: fileName(disk) }), raw(near, rest)];
      await monitor.tell("blockdev-reopen", { options });
    }
    // In the order of the alphabet nothing goes that another one still has.
    for (const name of (await this.#nodes()).toSorted())
      await monitor.tell("blockdev-del", { "node-name": name });
  }

  goOn(): Promise<void> {
    return this.#deps.monitor.tell("cont");
  }

  async track(): Promise<void> {
    await track(this.#deps.monitor, await this.disks());
  }

  /** The replica is whole again. */
  async untrack(): Promise<void> {
    for (const node of (await this.disks()).map(backendName))
      await this.#deps.monitor.tellAnyway("block-dirty-bitmap-remove", { node, name: CHANGES });
  }

  /** The blocks of a disk that were written since its replica was whole; null: nobody has noted them down. */
  async changesOf(uuid: string): Promise<Run[] | null> {
    const { monitor, home, socket } = this.#deps;
    const [node] = (await this.disks()).filter((disk) => disk.uuid === uuid).map(backendName);
    const all = await monitor.ask("query-named-block-nodes", Nodes, { flat: true });
    const bitmaps = all.find((one) => one["node-name"] === node)?.["dirty-bitmaps"] ?? [];
    if (!bitmaps.some(({ name }) => name === CHANGES)) return null;
    const copy = { node, name: CHANGES_SO_FAR };
    const tidy = async (): Promise<void> => {
      await monitor.tellAnyway("nbd-server-stop");
      await monitor.tellAnyway("block-dirty-bitmap-remove", copy);
      await home.remove(socket);
    };
    await tidy();
    try {
      await monitor.tell("block-dirty-bitmap-add", { ...copy, granularity: BLOCK_BYTES, disabled: true });
      await monitor.tell("block-dirty-bitmap-merge", { node, target: CHANGES_SO_FAR, bitmaps: [CHANGES] });
      await monitor.tell("nbd-server-start", { addr: { type: "unix", data: { path: socket } } });
      const offer = { type: "nbd", id: CHANGES, name: CHANGES, "node-name": node, bitmaps: [CHANGES_SO_FAR] };
      await monitor.tell("block-export-add", offer);
      await using found = await home.socket(socket);
      return await changedIn(found.fd, { name: CHANGES, bitmap: CHANGES_SO_FAR });
    } finally {
      await tidy();
    }
  }

  drain(): Promise<void> {
    return drain(this.#deps.monitor);
  }

  async standingStill(work: () => Promise<unknown>): Promise<void> {
    if ((await this.status()) !== "running") throw new Error("its guest stands still");
    await this.#deps.monitor.tell("stop");
    try {
      await work();
    } finally {
      await this.goOn();
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#deps.monitor[Symbol.dispose]();
  }

  async #nodes(): Promise<string[]> {
    const all = await this.#deps.monitor.ask("query-named-block-nodes", Nodes, { flat: true });
    return all.map((one) => one["node-name"]).filter((name) => NODES.test(name));
  }
}

const raw = (name: string, file: string | object) => ({ driver: "raw", "node-name": name, file });
const nothingLike = ({ size }: MachineDisk) => ({ driver: "null-co", size: size * MIB });

async function useKey(monitor: Monitor, dir: string, endpoint: "client" | "server"): Promise<void> {
  await monitor.tellAnyway("object-del", { id: KEY });
  await monitor.tell("object-add", { "qom-type": "tls-creds-psk", id: KEY, endpoint, dir });
}
