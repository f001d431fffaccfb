import { randomUUID } from "node:crypto";
import type { Log } from "#agent/ports/log.ts";
import type { Wire } from "#agent/ports/mesh-transport.ts";
import type { Refusal } from "#shared/errors/kinds.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { assert } from "#shared/lib/assert.ts";

export type MessageHandler = (from: MemberId, body: Wire) => void;
export type RequestHandler = (from: MemberId, body: Wire, signal: AbortSignal) => Promise<Wire>;

/** Maps mesh topics and methods to their handlers. One instance serves all links. */
export class MeshHandlers {
  readonly #log: Log;
  readonly #self: MemberId;
  readonly #topics = new Map<string, MessageHandler>();
  readonly #methods = new Map<string, RequestHandler>();

  constructor(deps: { readonly log: Log }, options: { readonly self: MemberId }) {
    this.#log = deps.log;
    this.#self = options.self;
  }

  onMessage(topic: string, handler: MessageHandler): void {
    assert(!this.#topics.has(topic), `one handler per topic: ${topic}`);
    this.#topics.set(topic, handler);
  }

  onRequest(method: string, handler: RequestHandler): void {
    assert(!this.#methods.has(method), `one handler per method: ${method}`);
    this.#methods.set(method, handler);
  }

  /** Dispatches a message. Unknown topics are dropped, since the sender may run a newer version. */
  deliver(from: MemberId, topic: string, body: Wire): void {
    const handler = this.#topics.get(topic);
    if (handler === undefined) {
      this.#log.debug({ peer: from, topic }, "message without a handler");
      return;
    }
    try {
      handler(from, body);
    } catch (error) {
      this.#log.error({ peer: from, topic, err: error }, "message handler failed");
    }
  }

  /** Dispatches a request. Never rejects: a handler's exception becomes an error response. */
  async handleRequest(
    from: MemberId,
    method: string,
    body: Wire,
    signal: AbortSignal,
  ): Promise<{ readonly b: Wire } | { readonly e: Refusal }> {
    const handler = this.#methods.get(method);
    if (handler === undefined) {
      const reason = `the agent does not know the method ${method}`;
      return { e: new AppError("peer_refused", { peer: this.#self, reason }).toRefusal() };
    }
    try {
      return { b: await handler(from, body, signal) };
    } catch (error) {
      return { e: this.refusalOf(error, from, method) };
    }
  }

  /** Converts a handler's error for the peer. An unexpected one is logged as an incident. */
  refusalOf(error: unknown, peer: MemberId, method: string): Refusal {
    if (error instanceof AppError) return error.toRefusal();
    const incident = randomUUID();
    this.#log.error({ peer, method, incident, err: error }, "request handler failed");
    return new AppError("internal_error", { incident }).toRefusal();
  }
}
