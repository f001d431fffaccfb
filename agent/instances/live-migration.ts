import { randomBytes } from "node:crypto";

import { Type, type Static } from "typebox";

import type { Clock } from "#agent/ports/clock.ts";
import type { HostTask } from "#agent/ports/jobs.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { Transport } from "#agent/ports/mesh-transport.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { VmHardware } from "#shared/instances/qemu-config.ts";
import { parametersOf } from "#shared/model/hypervisor-parameters.ts";
import { volumeGroupUsageOf } from "#shared/registry/queries/instance-disks.ts";
import { isPinned } from "#shared/registry/queries/instances.ts";
import { isInReconciledGroup } from "#shared/registry/queries/reconciled-groups.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { InstanceReconciler } from "./instance-reconciler.ts";
import type { QemuDriver } from "./drivers/qemu/driver.ts";
import { MigrationEndpoint, type MigrationOptions } from "./drivers/qemu/migration.ts";
import { parseOrBadRequest, PlainUuid, requireInstance } from "./path-component-validation.ts";
import type { InstanceStorage } from "#agent/instances/storage/instance-storage.ts";
import { defineRpc } from "#agent/lib/rpc.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { Delivery, deliveryOf } from "./drivers/delivered-secrets.ts";
import { desiredInstanceOf } from "./desired-instance.ts";
import type { Provide } from "./drivers/driver-interface.ts";
import { submitOrThrow } from "#agent/lib/submit-or-throw.ts";

/** Limit on outgoing migrations per host. More would share the same link and each take longer. */
const CONCURRENT_MIGRATIONS_MAX = 2;
const PREPARE_TIMEOUT_MS = 60_000;
/** Extra time that a migration target gets to prepare, per MiB of LVM volumes, which are zeroed first. */
const ZEROING_MS_PER_MIB = 50;
const QUORUM_TIMEOUT_MS = 5000;
const RETRY_MS = 200;
const PROGRESS_INTERVAL_MS = 5000;

const MigrateParams = Type.Object({ uuid: PlainUuid, mode: Type.Enum(["live", "non-live"]) });
const MigrationRef = Type.Object({ uuid: PlainUuid, index: Type.Integer() });
/** The source host's request to a migration target. It can include the TLS key because the mesh is encrypted. */
const PrepareRequest = Type.Object({
  ...MigrationRef.properties,
  machine: VmHardware,
  key: Type.String({ pattern: "^[0-9a-f]{64}$" }),
  /** What the guest got when it booted. Absent if that is unknown. */
  delivery: Type.Optional(Delivery),
});

const PREPARE = defineRpc("instances.await", "bulk", {
  request: PrepareRequest,
  response: MigrationEndpoint,
});
const COMMIT = defineRpc("instances.sent", "control", { request: MigrationRef });

type Task = Pick<HostTask, "signal" | "appendLog">;
type Migrating = Instance & Required<Pick<Instance, "migration">>;

interface Deps {
  readonly provide?: Provide;
  readonly registry: Pick<Registry, "state" | "submit" | "readBarrier">;
  readonly transport: Pick<Transport, "self" | "request" | "onRequest">;
  readonly clock: Clock;
  readonly uptimeMs: () => number;
  readonly driver: Pick<
    QemuDriver,
    "machineOf" | "send" | "receive" | "waitForIncomingMigration" | "kill" | "inspect"
  >;
  readonly storage: Pick<InstanceStorage, "prepareForMigration">;
  readonly reconcilerOf: (
    uuid: string,
  ) => Pick<InstanceReconciler, "settled" | "wake" | "runExclusive" | "primary">;
}

/** Migrates running VMs between hosts. The registry decides which host's reconciler resumes the VM. */
export class Migrations {
  readonly #deps: Deps;
  #sending = 0;

  constructor(deps: Deps) {
    this.#deps = deps;
    PREPARE.handle(deps.transport, (request, from) => this.#handlePrepare(from, request));
    COMMIT.handle(deps.transport, (request, from) => this.#handleCommit(from, request));
  }

  /** Runs a job's migration task on the source host. */
  async send({ params, signal, appendLog }: HostTask): Promise<null> {
    const { registry, transport, reconcilerOf } = this.#deps;
    const { uuid, mode } = parseOrBadRequest(MigrateParams, params);
    const instance = requireInstance(registry, uuid);
    const { name, migration } = instance;
    const refused = (reason: string) => new AppError("change_refused", { what: `migrate ${name}`, reason });
    // The previous agent run may already have completed or canceled the migration.
    if (migration === undefined && instance.cameBy !== undefined && instance.former === transport.self)
      return null;
    if (migration === undefined) throw refused("the migration was canceled");
    const failure = await this.#send({ ...instance, migration }, mode === "live", { signal, appendLog }).then(
      () => null,
      errorMessage,
    );
    // The migration may have succeeded with only its response lost, so the registry decides.
    if (failure !== null) await this.#commitCancellation(uuid, migration.index, signal);
    if (failure === null || registry.state.instances.get(uuid)?.cameBy === migration.index) return null;
    await reconcilerOf(uuid).settled(signal);
    throw refused(`${failure}; the instance stays on ${nameOf(registry.state, transport.self)}`);
  }

  async #send(instance: Migrating, isLive: boolean, task: Task): Promise<void> {
    const { registry, transport, clock, driver, reconcilerOf } = this.#deps;
    const { uuid, term, migration, disks, hvparams } = instance;
    const { to, index } = migration;
    const { signal, appendLog } = task;
    const onProgress = this.#progressReporter(instance, task);
    if (this.#sending >= CONCURRENT_MIGRATIONS_MAX)
      appendLog(`migration queued: a host sends at most ${CONCURRENT_MIGRATIONS_MAX} VMs at a time`);
    while (this.#sending >= CONCURRENT_MIGRATIONS_MAX) await clock.sleep(RETRY_MS, signal);
    this.#sending += 1;
    try {
      // A VM that runs unfenced is fenced for the migration, so that this host cannot restart it afterwards.
      if (isInReconciledGroup(registry.state, uuid)) await reconcilerOf(uuid).settled(signal);
      const status = await driver.inspect(uuid);
      if (status.state !== "up") throw new Error("the instance is not running");
      if (status.migration !== undefined)
        throw new Error("the agent on the source host restarted during the migration");
      const desired = desiredInstanceOf(registry.state, transport.self, instance);
      const machine = await driver.machineOf(desired, disks);
      const key = randomBytes(32).toString("hex");
      const request = { uuid, index, machine, key, ...(status.delivery && { delivery: status.delivery }) };
      const timeoutMs = PREPARE_TIMEOUT_MS + volumeGroupUsageOf(instance) * ZEROING_MS_PER_MIB;
      const endpoint = await PREPARE.call(transport, to, request, { timeoutMs, signal });
      // From now on, the target VM receives the writes to the disk replica.
      if (instance.replica !== undefined)
        await reconcilerOf(uuid).primary.untilCaughtUp(signal, (done) => onProgress("disks", done));
      const { migration_downtime: downtime, migration_bandwidth: bandwidth } = parametersOf(hvparams);
      const part = { side: "source", index, term } as const;
      const session = { part, key, sharesDisks: !isPinned(instance) };
      const options = { isLive, downtimeMs: Number(downtime), bandwidth: Number(bandwidth), onProgress };
      const pausedMs = await driver.send(uuid, endpoint, session, options);
      await COMMIT.call(transport, to, { uuid, index }, { timeoutMs: 2 * QUORUM_TIMEOUT_MS });
      appendLog(
        `migrated to ${nameOf(registry.state, to)}${isLive ? `; the final transfer took ${pausedMs} ms` : ""}`,
      );
    } finally {
      this.#sending -= 1;
    }
  }

  #progressReporter(
    { uuid, migration }: Migrating,
    { signal, appendLog }: Task,
  ): MigrationOptions["onProgress"] {
    const { registry, clock } = this.#deps;
    let last = { what: "", atMs: 0 };
    return (what, done) => {
      signal.throwIfAborted();
      if (registry.state.instances.get(uuid)?.migration?.index !== migration.index)
        throw new Error("the migration was canceled because the source or target host is not responding");
      if (what === last.what && clock.monotonicMs() - last.atMs < PROGRESS_INTERVAL_MS) return;
      last = { what, atMs: clock.monotonicMs() };
      appendLog(`migrating ${what}: ${Math.floor(done * 100)} % sent`);
    };
  }

  /** Retries the cancel command until the registry has ended the migration, because the guest may be paused. */
  async #commitCancellation(uuid: string, migration: number, signal: AbortSignal): Promise<void> {
    const command = { type: "instance.stays", uuid, migration } as const;
    const { registry, clock } = this.#deps;
    for (;;) {
      const submitted = await registry
        .submit(command, { by: "agent", timeoutMs: QUORUM_TIMEOUT_MS })
        .catch(() => null);
      if (submitted !== null) return;
      await clock.sleep(RETRY_MS, signal);
    }
  }

  async #handlePrepare(from: string, request: Static<typeof PrepareRequest>): Promise<MigrationEndpoint> {
    const { registry, transport, reconcilerOf } = this.#deps;
    // The source host's registry may be ahead of this host's.
    if (registry.state.index < request.index) await registry.readBarrier({ timeoutMs: QUORUM_TIMEOUT_MS });
    this.#requireIncoming(from, request);
    return reconcilerOf(request.uuid).runExclusive(async () => {
      const instance = this.#requireIncoming(from, request);
      return this.#startTargetVm(instance, request).catch((error: unknown) => {
        const what = `prepare to receive ${instance.name} on ${nameOf(registry.state, transport.self)}`;
        throw new AppError("change_refused", { what, reason: errorMessage(error) });
      });
    });
  }

  /** Commits the migration on the target, so that a target that died at the last moment is never given the VM. */
  async #handleCommit(from: string, ref: Static<typeof MigrationRef>): Promise<null> {
    const { registry, driver } = this.#deps;
    const { uuid, name } = this.#requireIncoming(from, ref);
    await driver.waitForIncomingMigration(uuid).catch((error: unknown) => {
      throw new AppError("change_refused", { what: `receive ${name}`, reason: errorMessage(error) });
    });
    const command = { type: "instance.migrated", uuid, migration: ref.index } as const;
    await submitOrThrow(registry, command, { timeoutMs: QUORUM_TIMEOUT_MS });
    return null;
  }

  #requireIncoming(from: string, { uuid, index }: Static<typeof MigrationRef>): Instance {
    const { registry, transport } = this.#deps;
    const instance = registry.state.instances.get(uuid);
    const { host, migration } = instance ?? {};
    if (instance && host === from && migration?.to === transport.self && migration.index === index)
      return instance;
    throw new AppError("change_refused", {
      what: "receive the VM",
      reason: "the registry has no matching migration to this host",
    });
  }

  async #startTargetVm(
    instance: Instance,
    { uuid, index, machine, key, delivery = deliveryOf([], index) }: Static<typeof PrepareRequest>,
  ): Promise<MigrationEndpoint> {
    const { registry, transport, driver, storage, uptimeMs } = this.#deps;
    await driver.kill(uuid);
    const paths = await storage.prepareForMigration(instance);
    const provisions = await this.#deps.provide?.(instance, AbortSignal.timeout(PREPARE_TIMEOUT_MS));
    // The VM acquires its lease before it resumes, but the fence only enforces leases of VMs started with a deadline.
    const untilMs = isPinned(instance) ? null : uptimeMs() + PREPARE_TIMEOUT_MS;
    const launch = {
      ...desiredInstanceOf(registry.state, transport.self, instance),
      ...paths,
      ...provisions,
      // The guest has read its credentials on another host, and does not read them again.
      delivery,
      untilMs,
    };
    const part = { side: "destination", index, term: instance.term } as const;
    const host = registry.state.members.get(transport.self)?.addr ?? "";
    return driver.receive(launch, machine, { part, key, sharesDisks: !isPinned(instance), host });
  }
}
