import { once } from "node:events";
import type { ClientRequest, IncomingMessage } from "node:http";
import { request as connect } from "node:https";
import { text } from "node:stream/consumers";
import { pipeline } from "node:stream/promises";

import { Type } from "typebox";

import type { Clock } from "#agent/ports/clock.ts";
import type { HostTask } from "#agent/ports/jobs.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { AppError, isKind } from "#shared/errors/app-error.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import type { ArchiveStream } from "#agent/instances/storage/archives/tar-writer.ts";
import { parseOrBadRequest, PlainUuid, requireInstance } from "#agent/instances/path-component-validation.ts";
import { startTimer } from "#agent/lib/timeouts.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { DISKS_HEADER, TRANSFER_IDLE_TIMEOUT_MS } from "./import-listener.ts";
import { DomainSecret, type TransferEndpoint } from "./cross-cluster-message-signing.ts";
import type { TlsIdentity } from "./tls-identity.ts";
import { submitOrThrow } from "#agent/lib/submit-or-throw.ts";

const QUORUM_TIMEOUT_MS = 30_000;
/** Total time for which the commit request to the receiving cluster is retried. */
const COMMIT_TIMEOUT_MS = 120_000;
const REQUEST_TIMEOUT_MS = 30_000;
const RETRY_MS = 1000;

/** Task parameters for sending an instance to another cluster, whose signatures the shared secret verifies. */
const SendParams = Type.Object({
  uuid: PlainUuid,
  leaves: Type.Boolean(),
  disks: Type.Array(Type.Unknown()),
  key: Type.Unknown(),
  certificate: Type.String(),
});

interface Deps {
  readonly registry: Pick<Registry, "state" | "submit">;
  readonly clock: Clock;
  readonly log: Log;
  readonly pack: (uuid: string, signal: AbortSignal) => Promise<ArchiveStream>;
  /** Keeps an instance stopped until the result is disposed; see `InstanceReconciler`. */
  readonly hold: (uuid: string, signal: AbortSignal) => Promise<Disposable>;
}

interface Peer extends TransferEndpoint, TlsIdentity {
  readonly ca: string;
}

/** Sends instances to other clusters. A moved instance is stopped permanently before the receiver may create it. */
export class RemoteSender {
  readonly #deps: Deps;
  readonly #options: { readonly secretPath: string | null };

  constructor(deps: Deps, options: { readonly secretPath: string | null }) {
    this.#deps = deps;
    this.#options = options;
  }

  /** Prepares to send an instance: returns this cluster's handshake and certificate in Ganeti's format. */
  async prepare(): Promise<object> {
    const secret = await DomainSecret.read(this.#options.secretPath);
    const name = secret.generateKeyName(this.#deps.clock.now());
    return {
      handshake: secret.handshake(),
      x509_key_name: secret.signName(name),
      x509_ca: secret.signCertificate((await secret.identityOf(name)).cert),
    };
  }

  /** Runs the task that sends an instance to another cluster, after the prepare task. */
  async send({ params, signal, appendLog }: HostTask): Promise<null> {
    const { uuid, leaves, ...to } = parseOrBadRequest(SendParams, params);
    const secret = await DomainSecret.read(this.#options.secretPath);
    const endpoint = secret.verifyEndpoints(to.disks);
    const ca = secret.verifyCertificate(to.certificate, this.#deps.clock.now());
    const peer = { ...endpoint, ...(await secret.identityOf(secret.verifyKeyName(to.key))), ca };
    // A previous agent run may already have handed a stopped instance over to the other cluster.
    const isDown = leaves && requireInstance(this.#deps.registry, uuid).wanted !== "up";
    if (isDown && (await this.#isCommitted(peer))) return null;
    try {
      await this.#sendTo(peer, { uuid, leaves }, { signal, appendLog });
    } catch (error) {
      if (!isDown || !isKind(error, "change_refused")) throw error;
      const { what, reason } = error.facts;
      const advice =
        "the instance stays stopped: check whether the other cluster has it before you start it in this cluster";
      throw new AppError("change_refused", { what, reason: `${reason}; ${advice}` });
    }
    return null;
  }

  async #sendTo(
    peer: Peer,
    { uuid, leaves }: { readonly uuid: string; readonly leaves: boolean },
    { signal, appendLog }: Pick<HostTask, "signal" | "appendLog">,
  ): Promise<void> {
    const { name, disks } = requireInstance(this.#deps.registry, uuid);
    const files = disks.map((disk) => disk.uuid).join();
    const delivery = openRequest(peer, "PUT", { expect: "100-continue", [DISKS_HEADER]: files });
    const response = readResponse(delivery);
    response.catch(() => undefined); // The request may fail before its response is awaited.
    signal.addEventListener("abort", () => delivery.destroy(), { once: true });
    try {
      delivery.flushHeaders();
      // Do not stop the instance until the receiver is known to be reachable.
      await once(delivery, "continue", { signal }).catch((error: unknown) => {
        throw connectionError(peer, error);
      });
      appendLog(`stopping ${name} and sending it to ${peer.host}:${peer.port}`);
      using _held = await this.#deps.hold(uuid, signal);
      await this.#deliver(delivery, response, peer, await this.#deps.pack(uuid, signal));
      appendLog("the other cluster has received all disks");
      signal.throwIfAborted();
      await this.#commitTransfer(uuid, { leaves, peer, signal });
    } finally {
      delivery.destroy();
    }
  }

  async #deliver(
    delivery: ClientRequest,
    response: Promise<PeerResponse>,
    peer: Peer,
    archive: ArchiveStream,
  ): Promise<void> {
    try {
      await pipeline(archive.content, delivery, { end: false });
      if (!(await archive.isComplete)) throw new Error("the instance's disks cannot be read");
      delivery.end();
      const { status, reason } = await response;
      if (status !== 200) throw refused(reason);
    } catch (error) {
      throw error instanceof AppError ? error : connectionError(peer, error);
    } finally {
      archive.stop();
    }
  }

  /**
   * Resolves once the other cluster has created the instance. A refusal restores its local state; an unknown outcome
   * leaves it stopped. Both reject.
   */
  async #commitTransfer(
    uuid: string,
    { leaves, peer, signal }: { readonly leaves: boolean; readonly peer: Peer; readonly signal: AbortSignal },
  ): Promise<void> {
    const { name, wanted: desired } = requireInstance(this.#deps.registry, uuid);
    const mustStop = leaves && desired === "up";
    if (mustStop) await this.#stop(uuid);
    const refusal = await this.#handOver(name, peer, signal);
    if (refusal === null) return;
    if (mustStop) await this.#resume(uuid);
    throw refused(refusal);
  }

  async #stop(uuid: string): Promise<void> {
    try {
      await this.#submit({ type: "instance.stop", uuid });
    } catch (error) {
      await this.#resume(uuid);
      throw error;
    }
  }

  /** Returns the other cluster's reason for refusing the instance, or null once it has created it. */
  async #handOver(name: string, peer: Peer, signal: AbortSignal): Promise<string | null> {
    const { clock, log } = this.#deps;
    const untilMs = clock.monotonicMs() + COMMIT_TIMEOUT_MS;
    while (clock.monotonicMs() < untilMs && !signal.aborted) {
      try {
        const { status, reason } = await this.#requestCommit(peer);
        return status === 200 ? null : reason;
      } catch (err) {
        log.warn(
          { err, instance: name },
          "the receiving cluster did not confirm an instance transfer; retrying",
        );
        await clock.sleep(RETRY_MS, signal).catch(() => undefined);
      }
    }
    const reason = `the other cluster has not confirmed that it imported ${name}; check there before you start or delete the instance here`;
    throw new AppError("change_refused", { what: `send ${name}`, reason });
  }

  async #isCommitted(peer: Peer): Promise<boolean> {
    return this.#requestCommit(peer).then(
      ({ status }) => status === 200,
      () => false, // The receiving cluster is not listening.
    );
  }

  async #requestCommit(peer: Peer): Promise<PeerResponse> {
    const request = openRequest(peer, "POST", {});
    const abort = (): void => void request.destroy(new Error("no response"));
    using _timer = startTimer(this.#deps.clock, REQUEST_TIMEOUT_MS, abort);
    request.end();
    return await readResponse(request);
  }

  async #resume(uuid: string): Promise<void> {
    await this.#submit({ type: "instance.start", uuid }).catch((err: unknown) =>
      this.#deps.log.warn({ err, instance: uuid }, "failed to restart an instance after a failed transfer"),
    );
  }

  async #submit(command: Command): Promise<void> {
    const { registry } = this.#deps;
    await submitOrThrow(registry, command, { timeoutMs: QUORUM_TIMEOUT_MS });
  }
}

interface PeerResponse {
  readonly status: number;
  readonly reason: string;
}

function openRequest(
  { host, port, magic, key, cert, ca }: Peer,
  method: "PUT" | "POST",
  headers: Readonly<Record<string, string>>,
): ClientRequest {
  const request = connect({
    host,
    port,
    path: `/${magic}`,
    method,
    headers,
    key,
    cert,
    ca,
    // The peer is authenticated by the certificate that its cluster signed, not by its host name.
    checkServerIdentity: () => undefined,
    minVersion: "TLSv1.3",
    agent: false,
    timeout: TRANSFER_IDLE_TIMEOUT_MS,
  });
  request.on("timeout", () =>
    request.destroy(new Error(`the connection was idle for ${TRANSFER_IDLE_TIMEOUT_MS / 1000} s`)),
  );
  request.on("error", () => undefined); // Errors of the request to the other cluster surface where its response is awaited.
  return request;
}

async function readResponse(request: ClientRequest): Promise<PeerResponse> {
  const [response] = (await once(request, "response")) as [IncomingMessage];
  return { status: response.statusCode ?? 0, reason: await text(response) };
}

function connectionError({ host, port }: TransferEndpoint, error: unknown): AppError {
  const cause = errorMessage(error);
  return new AppError("change_refused", {
    what: "send the instance",
    reason: `the connection to ${host}:${port} has failed (${cause}); nothing has changed here`,
  });
}

function refused(reason: string): AppError {
  return new AppError("change_refused", {
    what: "send the instance",
    reason: `the other cluster refused it: ${reason}`,
  });
}
