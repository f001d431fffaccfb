import type { Wire } from "#agent/ports/mesh-transport.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { LinkStream } from "./link-stream.ts";
import type { QueuedFrame } from "./send-queue.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { MESH_REQUESTS_MAX } from "#shared/lib/limits.ts";
import { type Envelope, readRefusal } from "./wire-protocol.ts";

interface PendingRequest {
  readonly resolve: (body: Wire) => void;
  readonly reject: (reason: unknown) => void;
  readonly lane: LinkStream;
  readonly ticket: QueuedFrame;
}

/**
 * In-flight requests on one link. Each settles once: on response, timeout, abort (with the signal's reason) or link
 * closure. `peer_unreachable` guarantees that the request never reached the peer.
 */
export class PendingRequests {
  readonly #peer: MemberId;
  readonly #pending = new Map<number, PendingRequest>();
  #lastId = 0;
  #closed = false;

  constructor(options: { readonly peer: MemberId }) {
    this.#peer = options.peer;
  }

  get size(): number {
    return this.#pending.size;
  }

  async start(
    lane: LinkStream,
    method: string,
    body: Wire,
    options: { readonly timeoutMs: number; readonly signal?: AbortSignal },
  ): Promise<Wire> {
    const { signal, timeoutMs } = options;
    const peer = this.#peer;
    signal?.throwIfAborted();
    if (this.#closed || this.#pending.size >= MESH_REQUESTS_MAX) {
      throw new AppError("peer_unreachable", { peer });
    }
    const id = (this.#lastId += 1);
    const ticket = lane.send({ q: id, m: method, b: body });
    if (ticket === null) throw new AppError("peer_unreachable", { peer });
    const response = Promise.withResolvers<Wire>();
    this.#pending.set(id, { resolve: response.resolve, reject: response.reject, lane, ticket });
    const timer = setTimeout(() => this.#cancel(id), timeoutMs).unref();
    const aborted = (): void => this.#cancel(id, signal?.reason);
    signal?.addEventListener("abort", aborted, { once: true });
    try {
      return await response.promise;
    } finally {
      clearTimeout(timer);
      signal?.removeEventListener("abort", aborted);
      this.#pending.delete(id);
    }
  }

  settle(response: Extract<Envelope, { a: number }>): void {
    const call = this.#pending.get(response.a);
    if (call === undefined) return;
    this.#pending.delete(response.a);
    if ("e" in response) call.reject(readRefusal(this.#peer, response.e));
    else call.resolve(response.b);
  }

  /** Rejects all pending requests when the link ends. Call before the lanes discard their unsent frames. */
  close(): void {
    this.#closed = true;
    for (const call of this.#pending.values()) call.reject(this.#failure(call));
    this.#pending.clear();
  }

  #cancel(id: number, reason?: unknown): void {
    const call = this.#pending.get(id);
    if (call === undefined) return;
    this.#pending.delete(id);
    if (!call.lane.cancel(call.ticket)) call.lane.send({ c: id });
    call.reject(reason ?? this.#failure(call));
  }

  #failure({ ticket }: PendingRequest): AppError {
    return new AppError(ticket.sent ? "peer_timeout" : "peer_unreachable", { peer: this.#peer });
  }
}
