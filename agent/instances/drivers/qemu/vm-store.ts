import { Type, type Static } from "typebox";

import type { RunningStatus } from "#agent/instances/drivers/driver-interface.ts";
import { GuestStateFiles } from "#agent/instances/drivers/guest/state-files.ts";
import { VmHardware } from "#shared/instances/qemu-config.ts";
import { MigrationRole } from "#shared/instances/migration-outcome.ts";
import { QemuWorkDir } from "./working-directory.ts";
import { QmpClient } from "./qmp-client.ts";

/** Sockets and files in QEMU's working directory. */
const FILES = [
  "monitor",
  "mirror",
  "changes",
  "serial",
  "vnc",
  "seed",
  "agent",
  "key",
  "replica-key",
] as const;

const VmState = Type.Object({
  machine: VmHardware,
  /** QEMU's working directory. */
  home: Type.String(),
  migration: Type.Optional(MigrationRole),
  /** Set if this QEMU only receives writes for a disk replica; see `RunningStatus`. */
  replicaEpoch: Type.Optional(Type.Integer()),
  isMirrored: Type.Optional(Type.Literal(true)),
});
export type VmState = Readonly<Static<typeof VmState>>;

/** Stores each VM's state, and gives access to the working directory and monitor that it names. */
export class VmStore extends GuestStateFiles<typeof VmState> {
  readonly files: Readonly<Record<(typeof FILES)[number], string>>;
  /** Tail of each VM's queue of monitor sessions. */
  readonly #monitorQueues = new Map<string, Promise<unknown>>();

  constructor(directory: string, tag: string) {
    super(directory, "machine.json", VmState);
    this.files = Object.fromEntries(FILES.map((name) => [name, `${name}-${tag}`])) as never;
  }

  async homeOf(uuid: string): Promise<QemuWorkDir> {
    return new QemuWorkDir((await this.require(uuid)).home);
  }

  /** Runs `work` with a connection to the VM's monitor. Calls are serialized per VM. */
  async withMonitor<T>(
    uuid: string,
    work: (monitor: QmpClient, home: QemuWorkDir) => Promise<T>,
  ): Promise<T> {
    const run = async (): Promise<T> => {
      const home = await this.homeOf(uuid);
      using monitor = await QmpClient.open(await home.connect(this.files.monitor));
      return await work(monitor, home);
    };
    const result = (this.#monitorQueues.get(uuid) ?? Promise.resolve()).then(run, run);
    this.#monitorQueues.set(uuid, result);
    try {
      return await result;
    } finally {
      if (this.#monitorQueues.get(uuid) === result) this.#monitorQueues.delete(uuid);
    }
  }
}

export function runningStatusOf(
  up: RunningStatus,
  { machine: { memory, vcpus }, migration, replicaEpoch }: VmState,
): RunningStatus {
  return { ...up, memory, vcpus, ...(migration && { migration }), ...(replicaEpoch && { replicaEpoch }) };
}
