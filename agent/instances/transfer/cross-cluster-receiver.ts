import { randomBytes } from "node:crypto";
// oxlint-disable-next-line no-restricted-imports -- no instance runs in an arriving directory
import { rm } from "node:fs/promises";

import { Type } from "typebox";

import type { Clock } from "#agent/ports/clock.ts";
import type { HostTask } from "#agent/ports/jobs.ts";
import type { InstanceNetwork } from "#agent/ports/network.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { SystemUser } from "#agent/host/supervision/run-as-user.ts";
import { AppError, isKind } from "#shared/errors/app-error.ts";
import { REMOTE_IMPORT_LOG_PREFIX } from "#shared/instances/cross-cluster-moves.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { CommandOf } from "#shared/registry/command-catalog.ts";
import { Count } from "#shared/registry/records/shared-field-schemas.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { formatNames } from "#shared/instances/host-ranking.ts";
import { parseOrBadRequest, isPlainUuid, PlainUuid } from "#agent/instances/path-component-validation.ts";
import { ARRIVING_SUFFIX, type InstanceStorage } from "#agent/instances/storage/instance-storage.ts";
import { ArchiveExtractor } from "#agent/instances/storage/archives/extractor.ts";
import { adoptDirectory, renameDisks } from "#agent/instances/storage/received-disks.ts";
import { exists } from "#agent/instances/drivers/file-exists.ts";
import { ImportListener } from "./import-listener.ts";
import { DomainSecret } from "./cross-cluster-message-signing.ts";

const QUORUM_TIMEOUT_MS = 10_000;
const ADOPT_TIMEOUT_MS = 120_000;
const RETRY_MS = 1000;
const LOGGED_PATH_CHARS_MAX = 100;

type Create = CommandOf<"instance.create">;

/** Task parameters for receiving an instance from another cluster. The registry validates the rest of `create`. */
const ReceiveParams = Type.Object({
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
  readonly storage: Pick<InstanceStorage, "directoryOf">;
  /** Stops the reconciler from touching an instance's disks; see `InstanceReconciler`. */
  readonly hold: (uuid: string, signal: AbortSignal) => Promise<Disposable>;
  readonly network?: Pick<InstanceNetwork, "expose"> | undefined;
  readonly ownerOf: (image: string) => Promise<SystemUser | null>;
}

/** Receives instances from other clusters. An instance enters the registry only once it has fully arrived. */
export class RemoteReceiver implements AsyncDisposable {
  readonly #deps: Deps;
  readonly #options: { readonly secretPath: string | null };
  readonly #listeners = new Set<ImportListener>();

  constructor(deps: Deps, options: { readonly secretPath: string | null }) {
    this.#deps = deps;
    this.#options = options;
  }

  /** Receives an instance from another cluster, as a task on its future host. The instance is created stopped. */
  async receive({ params, signal, appendLog }: HostTask): Promise<null> {
    const { handshake, certificate } = parseOrBadRequest(ReceiveParams, params);
    const create = params["create"] as Create;
    const { registry, clock, self } = this.#deps;
    const stagingPath = this.#stagingPath(create);
    await registry.readBarrier({ timeoutMs: QUORUM_TIMEOUT_MS, signal });
    // The instance already exists if this agent restarted during the task.
    if (registry.state.instances.has(create.uuid)) return this.#adoptDisks(create.uuid);
    if (await exists(stagingPath)) {
      await rm(stagingPath, { recursive: true });
      throw refused("this host's agent restarted during the disk transfer");
    }

    const secret = await DomainSecret.read(this.#options.secretPath);
    secret.checkHandshake(handshake);
    const caller = secret.verifyCertificate(certificate, clock.now());
    const identity = await secret.identityOf(secret.generateKeyName(clock.now()));
    const magic = randomBytes(16).toString("hex");
    const listener = new ImportListener(
      {
        clock,
        store: async (content, disks) => {
          const skippedLinks = await this.#storeArchive(create, content, disks);
          const names = skippedLinks.map((path) => path.slice(0, LOGGED_PATH_CHARS_MAX));
          if (names.length > 0)
            appendLog(
              `skipped symbolic links that point outside the instance's home directory: ${formatNames(names)}`,
            );
        },
        commit: () => this.#commit(create, signal),
      },
      { magic, identity, caller },
    );
    this.#listeners.add(listener);
    const stop = (): void => listener.abort(signal.reason);
    signal.addEventListener("abort", stop, { once: true });
    try {
      const host = registry.state.members.get(self)?.addr ?? "";
      const port = await listener.open(host).catch((error: unknown) => {
        throw refused(`this host cannot listen at its address ${host} (${String(error)})`);
      });
      using _open = this.#deps.network?.expose(port);
      const disks = secret.signEndpoints({ host, port, magic }, create.disks.length);
      appendLog(
        REMOTE_IMPORT_LOG_PREFIX + JSON.stringify({ disks, x509_ca: secret.signCertificate(identity.cert) }),
      );
      await listener.completion;
    } catch (error) {
      // Keep the disks if the instance may have been created.
      if (!isKind(error, "outcome_unknown")) await rm(stagingPath, { recursive: true, force: true });
      throw error;
    } finally {
      signal.removeEventListener("abort", stop);
      void this.#close(listener);
    }
    return null;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all([...this.#listeners].map((listener) => listener[Symbol.asyncDispose]()));
  }

  async #close(listener: ImportListener): Promise<void> {
    await listener.linger();
    this.#listeners.delete(listener);
    await listener[Symbol.asyncDispose]();
  }

  #stagingPath({ uuid, disk_template: diskTemplate }: Pick<Create, "uuid" | "disk_template">): string {
    return `${this.#deps.storage.directoryOf({ uuid, diskTemplate })}${ARRIVING_SUFFIX}`;
  }

  /** Unpacks the received archive and returns the links that were skipped. */
  async #storeArchive(
    create: Create,
    content: AsyncIterable<Uint8Array>,
    files: readonly string[],
  ): Promise<readonly string[]> {
    if (files.length !== create.disks.length || !files.every(isPlainUuid))
      throw refused("the disks sent do not match the disks in the import request");
    const stagingPath = this.#stagingPath(create);
    const diskMax = Math.max(0, ...create.disks.map(({ size }) => size));
    const owner = await this.#deps.ownerOf(create.system);
    await using archive = await ArchiveExtractor.into(stagingPath, { diskMax, owner, keepsLinks: false });
    for await (const chunk of content) await archive.write(chunk);
    const skippedLinks = await archive.finish();
    await renameDisks(stagingPath, create.disks, files);
    return skippedLinks;
  }

  /** Creates the instance from the received disks. Rejects with `outcome_unknown` if it may exist despite an error. */
  async #commit(create: Create, signal: AbortSignal): Promise<void> {
    const { registry } = this.#deps;
    await this.#create(create, signal);
    try {
      await this.#adoptDisks(create.uuid);
    } catch (error) {
      await registry.submit(
        { type: "instance.delete", uuid: create.uuid },
        { by: "agent", timeoutMs: QUORUM_TIMEOUT_MS },
      );
      throw error;
    }
  }

  /** Retries creating the instance in the registry until a quorum responds, as the outcome is unknown until then. */
  async #create(create: Create, signal: AbortSignal): Promise<void> {
    const { registry, clock } = this.#deps;
    for (;;) {
      try {
        const { result } = await registry.submit(create, { by: "agent", timeoutMs: QUORUM_TIMEOUT_MS });
        if (result.ok || registry.state.instances.has(create.uuid)) return;
        throw AppError.of(result.refusal);
      } catch (error) {
        const isUndecided = isKind(error, "outcome_unknown") || isKind(error, "quorum_lost");
        if (!isUndecided) throw error;
        if (signal.aborted) throw new AppError("outcome_unknown", { key: null });
        await clock.sleep(RETRY_MS, signal).catch(() => undefined);
      }
    }
  }

  /** Moves the received files into the instance's directory. Idempotent. */
  async #adoptDisks(uuid: string): Promise<null> {
    const { registry, storage, hold } = this.#deps;
    using _held = await hold(uuid, AbortSignal.timeout(ADOPT_TIMEOUT_MS));
    const instance = registry.state.instances.get(uuid) as Instance;
    const directory = storage.directoryOf(instance);
    if (await exists(`${directory}${ARRIVING_SUFFIX}`))
      await adoptDirectory(`${directory}${ARRIVING_SUFFIX}`, directory, instance);
    return null;
  }
}

function refused(reason: string): AppError {
  return new AppError("change_refused", { what: "import the instance", reason });
}
