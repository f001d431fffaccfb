import { randomBytes } from "node:crypto";

import { Type, type Static } from "typebox";

import type { Clock } from "#agent/ports/clock.ts";
import type { HostTask } from "#agent/ports/jobs.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { Transport, Wire } from "#agent/ports/transport.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { Machine } from "#shared/instances/machine.ts";
import { parametersOf } from "#shared/model/hypervisor-parameters.ts";
import { inVolumesOf } from "#shared/registry/queries/disks.ts";
import { isPinned } from "#shared/registry/queries/instances.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { InstanceKeeper } from "./keeper.ts";
import type { MachineDriver } from "./machines/driver.ts";
import { Reception, type Sending } from "./machines/migration.ts";
import { formed, PlainUuid } from "./names.ts";
import type { Storage } from "./storage.ts";
import { wantedOf } from "./wanted.ts";

const AWAIT = "instances.await";
const SENT = "instances.sent";
/** Limit on outgoing migrations per host. More would share the same link and each take longer. */
const AT_ONCE = 2;
/** Time limit for the target host to start the VM that receives a migration. */
const AWAIT_MS_MAX = 60_000;
/** Extra preparation time allowed per MiB of LVM volumes, which are zeroed first. */
const ZEROING_MS_MAX = 50;
const ANSWER_MS_MAX = 5000;
const RETRY_MS = 200;
/** Interval between progress lines in the job log. */
const TELL_EVERY_MS = 5000;

const Order = Type.Object({ uuid: PlainUuid, mode: Type.Enum(["live", "non-live"]) });
const Which = Type.Object({ uuid: PlainUuid, index: Type.Integer() });
/** The source host's request to a migration target. It can include the TLS key because the mesh is encrypted. */
const Coming = Type.Object({
  ...Which.properties,
  machine: Machine,
  key: Type.String({ pattern: "^[0-9a-f]{64}$" }),
});

type Migrating = Instance & Required<Pick<Instance, "migration">>;

interface Deps {
  readonly registry: Pick<Registry, "state" | "submit" | "readBarrier">;
  readonly transport: Pick<Transport, "self" | "request" | "onRequest">;
  readonly clock: Clock;
  readonly uptimeMs: () => number;
  readonly driver: Pick<MachineDriver, "machineOf" | "send" | "receive" | "untilArrived" | "kill" | "see">;
  readonly storage: Pick<Storage, "await">;
  readonly keeperOf: (uuid: string) => Pick<InstanceKeeper, "settled" | "wake" | "alone" | "primary">;
}

/**
 * Sends and receives migrations of running VMs. The registry decides which host resumes the VM, and that host's
 * reconciler resumes it.
 */
export class Migrations {
  readonly #deps: Deps;
  #sending = 0;

  constructor(deps: Deps) {
    this.#deps = deps;
    deps.transport.onRequest(AWAIT, async (from, body) => this.#await(from, formed(Coming, body)));
    deps.transport.onRequest(SENT, async (from, body) => this.#accept(from, formed(Which, body)));
  }

  /** Runs a job's migration task on the source host. */
  async send({ params, signal, tell }: HostTask): Promise<null> {
    const { registry, transport, keeperOf } = this.#deps;
    const { uuid, mode } = formed(Order, params);
    const instance = registry.state.instances.get(uuid);
    if (instance === undefined) throw new AppError("instance_not_found", { instance: uuid });
    const { name, migration } = instance;
    const refused = (reason: string) => new AppError("change_refused", { what: `migrate ${name}`, reason });
    // The previous agent run may already have completed or canceled the migration.
    if (migration === undefined && instance.cameBy !== undefined && instance.former === transport.self)
      return null;
    if (migration === undefined) throw refused("it was broken off");
    const failure = await this.#send({ ...instance, migration }, mode === "live", { signal, tell }).then(
      () => null,
      (error: unknown) => (error instanceof Error ? error.message : String(error)),
    );
    // The migration may have succeeded with only its response lost, so the registry decides.
    if (failure !== null) await this.#stay(uuid, migration.index, signal);
    if (failure === null || registry.state.instances.get(uuid)?.cameBy === migration.index) return null;
    await keeperOf(uuid).settled(signal);
    throw refused(`${failure}; it stays on ${nameOf(registry.state, transport.self)}`);
  }

  async #send(instance: Migrating, isLive: boolean, task: Pick<HostTask, "signal" | "tell">): Promise<void> {
    const { registry, transport, clock, driver, keeperOf } = this.#deps;
    const { uuid, term, migration, disks } = instance;
    const { to, index } = migration;
    const { signal, tell } = task;
    const watch = this.#watchOf(instance, task);
    if (this.#sending >= AT_ONCE) tell(`waits for its turn: a host sends ${AT_ONCE} at a time`);
    while (this.#sending >= AT_ONCE) await clock.sleep(RETRY_MS, signal);
    this.#sending += 1;
    try {
      const seen = await driver.see(uuid);
      if (seen.state !== "up") throw new Error("it does not run");
      if (seen.migration !== undefined) throw new Error("the agent of its host was restarted meanwhile");
      const machine = await driver.machineOf(wantedOf(registry.state, transport.self, instance), disks);
      const key = randomBytes(32).toString("hex");
      const coming = { uuid, index, machine, key } as Wire;
      const timeoutMs = AWAIT_MS_MAX + inVolumesOf(instance) * ZEROING_MS_MAX;
      const answer = await transport.request(to, "bulk", AWAIT, coming, { timeoutMs, signal });
      // From now on, the target VM receives the writes to the disk replica.
      if (instance.replica !== undefined)
        await keeperOf(uuid).primary.untilCaughtUp(signal, (done) => watch("disks", done));
      const { migration_downtime: downtime, migration_bandwidth: bandwidth } = parametersOf(
        instance.hvparams,
      );
      const journey = {
        part: { side: "source", index, term },
        key,
        sharesDisks: !isPinned(instance),
      } as const;
      const how = { isLive, downtimeMs: Number(downtime), bandwidth: Number(bandwidth), watch };
      const stoodMs = await driver.send(uuid, formed(Reception, answer), journey, how);
      await transport.request(to, "control", SENT, { uuid, index }, { timeoutMs: 2 * ANSWER_MS_MAX });
      tell(`all is on ${nameOf(registry.state, to)}${isLive ? `; the last of it took ${stoodMs} ms` : ""}`);
    } finally {
      this.#sending -= 1;
    }
  }

  #watchOf(
    { uuid, migration }: Migrating,
    { signal, tell }: Pick<HostTask, "signal" | "tell">,
  ): Sending["watch"] {
    const { registry, clock } = this.#deps;
    let last = { what: "", atMs: 0 };
    return (what, done) => {
      signal.throwIfAborted();
      if (registry.state.instances.get(uuid)?.migration?.index !== migration.index)
        throw new Error("it was broken off, as one of the two hosts does not answer");
      if (what === last.what && clock.monotonicMs() - last.atMs < TELL_EVERY_MS) return;
      last = { what, atMs: clock.monotonicMs() };
      tell(`its ${what}: ${Math.floor(done * 100)} % sent`);
    };
  }

  /** Retries `instance.stays` until the registry has ended the migration, because the guest may be paused. */
  async #stay(uuid: string, migration: number, signal: AbortSignal): Promise<void> {
    const command = { type: "instance.stays", uuid, migration } as const;
    const { registry, clock } = this.#deps;
    for (;;) {
      const submitted = await registry
        .submit(command, { by: "agent", timeoutMs: ANSWER_MS_MAX })
        .catch(() => null);
      if (submitted !== null) return;
      await clock.sleep(RETRY_MS, signal);
    }
  }

  async #await(from: string, coming: Static<typeof Coming>): Promise<Reception> {
    const { registry, transport, keeperOf } = this.#deps;
    // The source host's registry may be ahead of this host's.
    if (registry.state.index < coming.index) await registry.readBarrier({ timeoutMs: ANSWER_MS_MAX });
    this.#awaited(from, coming);
    return keeperOf(coming.uuid).alone(async () => {
      const instance = this.#awaited(from, coming);
      return this.#build(instance, coming).catch((error: unknown) => {
        const what = `await ${instance.name} on ${nameOf(registry.state, transport.self)}`;
        throw new AppError("change_refused", { what, reason: (error as Error).message });
      });
    });
  }

  /** Commits the migration on the target, so that a target that died at the last moment is never given the VM. */
  async #accept(from: string, which: Static<typeof Which>): Promise<null> {
    const { registry, driver } = this.#deps;
    const { uuid, name } = this.#awaited(from, which);
    await driver.untilArrived(uuid).catch((error: unknown) => {
      throw new AppError("change_refused", { what: `take ${name}`, reason: (error as Error).message });
    });
    const command = { type: "instance.migrated", uuid, migration: which.index } as const;
    const { result } = await registry.submit(command, { by: "agent", timeoutMs: ANSWER_MS_MAX });
    if (!result.ok) throw AppError.of(result.refusal);
    return null;
  }

  #awaited(from: string, { uuid, index }: Static<typeof Which>): Instance {
    const { registry, transport } = this.#deps;
    const instance = registry.state.instances.get(uuid);
    const { host, migration } = instance ?? {};
    if (
      instance !== undefined &&
      host === from &&
      migration?.to === transport.self &&
      migration.index === index
    )
      return instance;
    throw new AppError("change_refused", {
      what: "await a machine",
      reason: "the registry names another host",
    });
  }

  async #build(instance: Instance, { uuid, index, machine, key }: Static<typeof Coming>): Promise<Reception> {
    const { registry, transport, driver, storage, uptimeMs } = this.#deps;
    await driver.kill(uuid);
    const place = await storage.await(instance);
    // The VM acquires its lease before it resumes, but the fence only enforces leases of VMs started with a deadline.
    const untilMs = isPinned(instance) ? null : uptimeMs() + AWAIT_MS_MAX;
    const launch = { ...wantedOf(registry.state, transport.self, instance), ...place, untilMs };
    const part = { side: "destination", index, term: instance.term } as const;
    const host = registry.state.members.get(transport.self)?.addr ?? "";
    return driver.receive(launch, machine, { part, key, sharesDisks: !isPinned(instance), host });
  }
}
