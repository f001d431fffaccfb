import { Type } from "typebox";

import { defineRpc } from "#agent/lib/rpc.ts";
import type { Transport } from "#agent/ports/mesh-transport.ts";
import type { MemberId } from "#shared/lib/ids.ts";

/** Timeout for a host's approval of a failsafe lease. A later one would come too late to extend the lease. */
const RESPONSE_MS_MAX = 1000;

/** Requests approval from `node` for its set's primary in `term` to accept writes without a quorum. */
export const FailsafeLeaseRequest = Type.Object({
  node: Type.String(),
  replicaset: Type.String(),
  term: Type.Integer(),
});
export type FailsafeLeaseRequest = Type.Static<typeof FailsafeLeaseRequest>;
const GRANT = defineRpc("engines.consent", "control", {
  request: FailsafeLeaseRequest,
  response: Type.Object({ agrees: Type.Boolean() }),
  onBadRequest: () => ({ agrees: false }),
});

/**
 * Mesh client and server for failsafe leases, which keep a primary writable without a quorum. See
 * shared/databases/ha/failsafe-lease.ts.
 */
export class FailsafeLeaseRpc {
  readonly #transport: Pick<Transport, "request">;
  #handler: (request: FailsafeLeaseRequest) => Promise<boolean> = async () => false;

  constructor({ transport }: { readonly transport: Pick<Transport, "request" | "onRequest"> }) {
    this.#transport = transport;
    GRANT.handle(transport, async (request) => ({ agrees: await this.#handler(request) }));
  }

  serve(handler: (request: FailsafeLeaseRequest) => Promise<boolean>): Disposable {
    this.#handler = handler;
    return { [Symbol.dispose]: () => void (this.#handler = async () => false) };
  }

  /** Returns whether `peer` grants the failsafe lease. Never rejects. */
  async request(peer: MemberId, request: FailsafeLeaseRequest): Promise<boolean> {
    const options = { timeoutMs: RESPONSE_MS_MAX };
    const response = await GRANT.call(this.#transport, peer, request, options).catch(() => null);
    return response?.agrees === true;
  }
}
