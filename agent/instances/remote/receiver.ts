import { randomBytes } from "node:crypto";
// oxlint-disable-next-line no-restricted-imports -- no instance runs in an arriving directory
import { access, rm } from "node:fs/promises";

import { Type } from "typebox";

import type { Clock } from "#agent/ports/clock.ts";
import type { HostTask } from "#agent/ports/jobs.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { SystemUser } from "#agent/supervision/users.ts";
import { AppError, isKind } from "#shared/errors/app-error.ts";
import { AWAITED } from "#shared/instances/remote.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { CommandOf } from "#shared/registry/commands.ts";
import { REFUSAL_NAMES_MAX } from "#shared/registry/limits.ts";
import { Count } from "#shared/registry/records/fields.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { formed, isPlainUuid, PlainUuid } from "#agent/instances/names.ts";
import { adopt, ARRIVING, renameDisks, type Storage } from "#agent/instances/storage.ts";
import { Unpacking } from "#agent/instances/unpacking.ts";
import { Door } from "./door.ts";
import { DomainSecret } from "./domain-secret.ts";

const ANSWER_MS_MAX = 10_000;
/** Time limit for turning the received files into an instance. */
const MAKE_MS_MAX = 120_000;
const RETRY_MS = 1000;
/** Longer paths are truncated in the job log. */
const PATH_CHARS_MAX = 100;

type Create = CommandOf<"instance.create">;

/** Parameters of the receive task. The registry validates the rest of the `create` command. */
const Order = Type.Object({
  create: Type.Object({
    uuid: PlainUuid,
    system: Type.String(),
    disks: Type.Array(Type.Object({ uuid: PlainUuid, size: Count })),
  }),
  handshake: Type.Unknown(),
  certificate: Type.String(),
});

interface Deps {
  readonly registry: Pick<Registry, "state" | "submit" | "readBarrier">;
  readonly clock: Clock;
  readonly self: MemberId;
  readonly storage: Pick<Storage, "folderOf">;
  /** Stops the reconciler from touching an instance's disks; see `InstanceKeeper`. */
  readonly hold: (uuid: string, signal: AbortSignal) => Promise<Disposable>;
  readonly ownerOf: (system: string) => Promise<SystemUser | null>;
}

/** Receives instances from other clusters. An instance enters the registry only once it has fully arrived. */
export class RemoteReceiver implements AsyncDisposable {
  readonly #deps: Deps;
  readonly #secretPath: string | null;
  readonly #doors = new Set<Door>();

  constructor(deps: Deps, options: { readonly secretPath: string | null }) {
    this.#deps = deps;
    this.#secretPath = options.secretPath;
  }

  /** Runs the receive task on the instance's future host. The instance is created stopped. */
  async receive({ params, signal, tell }: HostTask): Promise<null> {
    const { handshake, certificate } = formed(Order, params);
    const create = params["create"] as Create;
    const { registry, clock, self } = this.#deps;
    const arriving = this.#arriving(create);
    await registry.readBarrier({ timeoutMs: ANSWER_MS_MAX, signal });
    // The instance already exists if this agent restarted during the task.
    if (registry.state.instances.has(create.uuid)) return this.#place(create.uuid);
    if (await isThere(arriving)) {
      await rm(arriving, { recursive: true });
      throw refused("this host's agent was restarted while its disks came");
    }

    const secret = await DomainSecret.read(this.#secretPath);
    secret.checkHandshake(handshake);
    const caller = secret.certificateIn(certificate, clock.now());
    const identity = secret.identityOf(secret.drawName(clock.now()));
    const magic = randomBytes(16).toString("hex");
    const door = new Door(
      {
        clock,
        keep: async (content, disks) => {
          const leftOut = await this.#keep(create, content, disks);
          if (leftOut.length > 0) tell(`left out, as they lead out of its home: ${namesOf(leftOut)}`);
        },
        take: () => this.#make(create, signal),
      },
      { magic, identity, caller },
    );
    this.#doors.add(door);
    const stop = (): void => door.giveUp(signal.reason);
    signal.addEventListener("abort", stop, { once: true });
    try {
      const host = registry.state.members.get(self)?.addr ?? "";
      const port = await door.open(host).catch((error: unknown) => {
        throw refused(`this host cannot listen at its address ${host} (${String(error)})`);
      });
      const disks = secret.signPlaces({ host, port, magic }, create.disks.length);
      tell(AWAITED + JSON.stringify({ disks, x509_ca: secret.signCertificate(identity.cert) }));
      await door.over;
    } catch (error) {
      // Keep the disks if the instance may have been created.
      if (!isKind(error, "outcome_unknown")) await rm(arriving, { recursive: true, force: true });
      throw error;
    } finally {
      signal.removeEventListener("abort", stop);
      void this.#close(door);
    }
    return null;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all([...this.#doors].map((door) => door[Symbol.asyncDispose]()));
  }

  async #close(door: Door): Promise<void> {
    await door.linger();
    this.#doors.delete(door);
    await door[Symbol.asyncDispose]();
  }

  #arriving({ uuid, disk_template: diskTemplate }: Pick<Create, "uuid" | "disk_template">): string {
    return `${this.#deps.storage.folderOf({ uuid, diskTemplate })}${ARRIVING}`;
  }

  /** Unpacks the received archive and returns the links that were skipped. */
  async #keep(
    create: Create,
    content: AsyncIterable<Uint8Array>,
    files: readonly string[],
  ): Promise<readonly string[]> {
    if (files.length !== create.disks.length || !files.every(isPlainUuid))
      throw refused("it has other disks than was said");
    const arriving = this.#arriving(create);
    const diskMax = Math.max(0, ...create.disks.map(({ size }) => size));
    const owner = await this.#deps.ownerOf(create.system);
    await using archive = await Unpacking.into(arriving, { diskMax, owner, keepsLinks: false });
    for await (const piece of content) await archive.write(piece);
    const leftOut = await archive.finish();
    await renameDisks(arriving, create.disks, files);
    return leftOut;
  }

  /** Creates the instance from the received disks. Rejects with `outcome_unknown` if it may exist despite an error. */
  async #make(create: Create, signal: AbortSignal): Promise<void> {
    const { registry } = this.#deps;
    await this.#create(create, signal);
    try {
      await this.#place(create.uuid);
    } catch (error) {
      await registry.submit(
        { type: "instance.delete", uuid: create.uuid },
        { by: "agent", timeoutMs: ANSWER_MS_MAX },
      );
      throw error;
    }
  }

  /** Retries the create command until a quorum responds, since its outcome is unknown until then. */
  async #create(create: Create, signal: AbortSignal): Promise<void> {
    const { registry, clock } = this.#deps;
    for (;;) {
      try {
        const { result } = await registry.submit(create, { by: "agent", timeoutMs: ANSWER_MS_MAX });
        if (result.ok || registry.state.instances.has(create.uuid)) return;
        throw AppError.of(result.refusal);
      } catch (error) {
        const isOpen = isKind(error, "outcome_unknown") || isKind(error, "quorum_lost");
        if (!isOpen) throw error;
        if (signal.aborted) throw new AppError("outcome_unknown", { key: null });
        await clock.sleep(RETRY_MS, signal).catch(() => undefined);
      }
    }
  }

  /** Moves the received files into the instance's directory. Idempotent. */
  async #place(uuid: string): Promise<null> {
    const { registry, storage, hold } = this.#deps;
    using _held = await hold(uuid, AbortSignal.timeout(MAKE_MS_MAX));
    const instance = registry.state.instances.get(uuid) as Instance;
    const folder = storage.folderOf(instance);
    if (await isThere(`${folder}${ARRIVING}`)) await adopt(`${folder}${ARRIVING}`, folder, instance);
    return null;
  }
}

function namesOf(paths: readonly string[]): string {
  const names = paths.slice(0, REFUSAL_NAMES_MAX).map((path) => path.slice(0, PATH_CHARS_MAX));
  return paths.length > names.length
    ? `${names.join(", ")} and ${paths.length - names.length} more`
    : names.join(", ");
}

function refused(reason: string): AppError {
  return new AppError("change_refused", { what: "take the instance", reason });
}

function isThere(path: string): Promise<boolean> {
  return access(path).then(
    () => true,
    () => false,
  );
}
