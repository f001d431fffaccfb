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
import type { Command } from "#shared/registry/commands.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Packing } from "#agent/instances/archive.ts";
import { formed, PlainUuid } from "#agent/instances/names.ts";
import { DISKS_HEADER, SILENT_MS_MAX } from "./door.ts";
import { DomainSecret, type Place } from "./domain-secret.ts";
import type { Identity } from "./identity.ts";

const ANSWER_MS_MAX = 30_000;
/** Total time for which the commit request to the receiving cluster is retried. */
const ASK_MS_MAX = 120_000;
const ANSWER_EACH_MS_MAX = 30_000;
const RETRY_MS = 1000;

/** Parameters of the send task. Parts signed by the other cluster are verified with the shared secret. */
const Order = Type.Object({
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
  readonly pack: (uuid: string, signal: AbortSignal) => Promise<Packing>;
  /** Keeps an instance stopped until the result is disposed; see `InstanceKeeper`. */
  readonly hold: (uuid: string, signal: AbortSignal) => Promise<Disposable>;
}

/** The receiver's endpoint and the credentials for mutual TLS. */
interface Peer extends Place, Identity {
  readonly ca: string;
}

/** Sends instances to other clusters. A moved instance is stopped permanently before the receiver may create it. */
export class RemoteSender {
  readonly #deps: Deps;
  readonly #secretPath: string | null;

  constructor(deps: Deps, options: { readonly secretPath: string | null }) {
    this.#deps = deps;
    this.#secretPath = options.secretPath;
  }

  /** Runs the prepare task, which returns this cluster's handshake and certificate in Ganeti's format. */
  async prepare(): Promise<object> {
    const secret = await DomainSecret.read(this.#secretPath);
    const name = secret.drawName(this.#deps.clock.now());
    return {
      handshake: secret.handshake(),
      x509_key_name: secret.signName(name),
      x509_ca: secret.signCertificate(secret.identityOf(name).cert),
    };
  }

  /** Runs the send task, which follows the prepare task. */
  async send({ params, signal, tell }: HostTask): Promise<null> {
    const { uuid, leaves, ...to } = formed(Order, params);
    const secret = await DomainSecret.read(this.#secretPath);
    const place = secret.placeIn(to.disks);
    const ca = secret.certificateIn(to.certificate, this.#deps.clock.now());
    const peer = { ...place, ...secret.identityOf(secret.nameIn(to.key)), ca };
    // A stopped instance may already have been handed over by a previous agent run.
    const isDown = leaves && this.#demand(uuid).wanted !== "up";
    if (isDown && (await this.#isTaken(peer))) return null;
    try {
      await this.#sendTo(peer, { uuid, leaves }, { signal, tell });
    } catch (error) {
      if (!isDown || !isKind(error, "change_refused")) throw error;
      const { what, reason } = error.facts;
      const look = "it stays down: look whether the other cluster has it before you start it here";
      throw new AppError("change_refused", { what, reason: `${reason}; ${look}` });
    }
    return null;
  }

  async #sendTo(
    peer: Peer,
    { uuid, leaves }: { readonly uuid: string; readonly leaves: boolean },
    { signal, tell }: Pick<HostTask, "signal" | "tell">,
  ): Promise<void> {
    const { name, disks } = this.#demand(uuid);
    const files = disks.map((disk) => disk.uuid).join();
    const delivery = ask(peer, "PUT", { expect: "100-continue", [DISKS_HEADER]: files });
    const answer = answerOf(delivery);
    answer.catch(() => undefined); // The request may fail before its response is awaited.
    signal.addEventListener("abort", () => delivery.destroy(), { once: true });
    try {
      delivery.flushHeaders();
      // Do not stop the instance until the receiver is known to be reachable.
      await once(delivery, "continue", { signal }).catch((error: unknown) => {
        throw broken(peer, error);
      });
      tell(`${name} is ended, and sent to ${peer.host}:${peer.port}`);
      using _held = await this.#deps.hold(uuid, signal);
      await this.#deliver(delivery, answer, peer, await this.#deps.pack(uuid, signal));
      tell("the other cluster has all of its disks");
      signal.throwIfAborted();
      await this.#giveUp(uuid, { leaves, peer, signal });
    } finally {
      delivery.destroy();
    }
  }

  async #deliver(
    delivery: ClientRequest,
    answer: Promise<Answer>,
    peer: Peer,
    archive: Packing,
  ): Promise<void> {
    try {
      await pipeline(archive.content, delivery, { end: false });
      if (!(await archive.isWhole)) throw new Error("its disks cannot be read");
      delivery.end();
      const { status, reason } = await answer;
      if (status !== 200) throw refused(reason);
    } catch (error) {
      throw error instanceof AppError ? error : broken(peer, error);
    } finally {
      archive.stop();
    }
  }

  /**
   * Resolves once the other cluster has created the instance. A refusal restores its local state; an unknown outcome
   * leaves it stopped. Both reject.
   */
  async #giveUp(
    uuid: string,
    { leaves, peer, signal }: { readonly leaves: boolean; readonly peer: Peer; readonly signal: AbortSignal },
  ): Promise<void> {
    const { name, wanted } = this.#demand(uuid);
    const ends = leaves && wanted === "up";
    if (ends) await this.#stop(uuid);
    const refusal = await this.#handOver(name, peer, signal);
    if (refusal === null) return;
    if (ends) await this.#resume(uuid);
    throw refused(refusal);
  }

  async #stop(uuid: string): Promise<void> {
    try {
      await this.#say({ type: "instance.stop", uuid });
    } catch (error) {
      await this.#resume(uuid);
      throw error;
    }
  }

  /** Returns the other cluster's reason for refusing the instance, or null once it has created it. */
  async #handOver(name: string, peer: Peer, signal: AbortSignal): Promise<string | null> {
    const { clock, log } = this.#deps;
    const untilMs = clock.monotonicMs() + ASK_MS_MAX;
    while (clock.monotonicMs() < untilMs && !signal.aborted) {
      try {
        const { status, reason } = await this.#question(peer);
        return status === 200 ? null : reason;
      } catch (err) {
        log.warn(
          { err, instance: name },
          "the receiving cluster did not confirm an instance transfer; retrying",
        );
        await clock.sleep(RETRY_MS, signal).catch(() => undefined);
      }
    }
    const reason = `The other cluster has not said whether it has ${name} now: look there before you start it here, or delete it`;
    throw new AppError("change_refused", { what: `send ${name}`, reason });
  }

  async #isTaken(peer: Peer): Promise<boolean> {
    return this.#question(peer).then(
      ({ status }) => status === 200,
      () => false, // The receiver is not listening.
    );
  }

  async #question(peer: Peer): Promise<Answer> {
    const question = ask(peer, "POST", {});
    const over = new AbortController();
    this.#deps.clock.sleep(ANSWER_EACH_MS_MAX, over.signal).then(
      () => question.destroy(new Error("no answer")),
      () => undefined, // The response arrived in time.
    );
    try {
      question.end();
      return await answerOf(question);
    } finally {
      over.abort();
    }
  }

  async #resume(uuid: string): Promise<void> {
    await this.#say({ type: "instance.start", uuid }).catch((err: unknown) =>
      this.#deps.log.warn({ err, instance: uuid }, "failed to restart an instance after a failed transfer"),
    );
  }

  async #say(command: Command): Promise<void> {
    const { result } = await this.#deps.registry.submit(command, { by: "agent", timeoutMs: ANSWER_MS_MAX });
    if (!result.ok) throw AppError.of(result.refusal);
  }

  #demand(uuid: string): Instance {
    const instance = this.#deps.registry.state.instances.get(uuid);
    if (instance === undefined) throw new AppError("instance_not_found", { instance: uuid });
    return instance;
  }
}

interface Answer {
  readonly status: number;
  readonly reason: string;
}

function ask(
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
    timeout: SILENT_MS_MAX,
  });
  request.on("timeout", () => request.destroy(new Error(`nothing has come for ${SILENT_MS_MAX / 1000} s`)));
  request.on("error", () => undefined); // Errors surface where the response is awaited.
  return request;
}

async function answerOf(request: ClientRequest): Promise<Answer> {
  const [response] = (await once(request, "response")) as [IncomingMessage];
  return { status: response.statusCode ?? 0, reason: await text(response) };
}

function broken({ host, port }: Place, error: unknown): AppError {
  const cause = error instanceof Error ? error.message : String(error);
  return new AppError("change_refused", {
    what: "send the instance",
    reason: `the connection to ${host}:${port} has failed (${cause}); nothing has changed here`,
  });
}

function refused(reason: string): AppError {
  return new AppError("change_refused", {
    what: "send the instance",
    reason: `the other cluster refuses it: ${reason}`,
  });
}
