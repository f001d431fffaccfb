import { Type } from "typebox";

import type { Transport } from "#agent/ports/mesh-transport.ts";
import { lazyValidator } from "#shared/lib/lazy-validator.ts";
import type { MemberId } from "#shared/lib/ids.ts";

const METHOD = "engines.consent";
/** Timeout for a host's approval. A later one would come too late to extend the lease. */
const RESPONSE_MS_MAX = 1000;

/** Requests approval from `node` for its set's primary in `term` to accept writes without a quorum. */
export const FailsafeLeaseRequest = Type.Object({
  node: Type.String(),
  replicaset: Type.String(),
  term: Type.Integer(),
});
export type FailsafeLeaseRequest = Type.Static<typeof FailsafeLeaseRequest>;
const requestChecker = lazyValidator(FailsafeLeaseRequest);
const responseChecker = lazyValidator(Type.Object({ agrees: Type.Boolean() }));

/**
 * Mesh client and server for failsafe leases, which keep a primary writable without a quorum. See
 * shared/databases/ha/failsafe-lease.ts.
 */
export class FailsafeLeaseRpc {
  readonly #transport: Pick<Transport, "request">;
  #handler: (request: FailsafeLeaseRequest) => Promise<boolean> = async () => false;

  constructor({ transport }: { readonly transport: Pick<Transport, "request" | "onRequest"> }) {
    this.#transport = transport;
    transport.onRequest(METHOD, async (_from, body) => ({
      agrees: requestChecker.Check(body) && (await this.#handler(body)),
    }));
  }

  serve(handler: (request: FailsafeLeaseRequest) => Promise<boolean>): Disposable {
    this.#handler = handler;
    return { [Symbol.dispose]: () => void (this.#handler = async () => false) };
  }

  /** Returns whether `peer` grants the failsafe lease. Never rejects. */
  async request(peer: MemberId, request: FailsafeLeaseRequest): Promise<boolean> {
    const options = { timeoutMs: RESPONSE_MS_MAX };
    const response = await this.#transport
      .request(peer, "control", METHOD, request, options)
      .catch(() => null);
    return responseChecker.Check(response) && response.agrees;
  }
}
