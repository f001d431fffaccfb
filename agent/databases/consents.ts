import { Type } from "typebox";

import type { Transport } from "#agent/ports/transport.ts";
import { checkerOf } from "#shared/lib/checker.ts";
import type { MemberId } from "#shared/lib/ids.ts";

const METHOD = "engines.consent";
/** Timeout for a host's approval. A later one would come too late to extend the lease. */
const ANSWER_MS_MAX = 1000;

/** Requests approval from `node` for its set's primary in `term` to accept writes without a quorum. */
export const Question = Type.Object({ node: Type.String(), replicaset: Type.String(), term: Type.Integer() });
export type Question = Type.Static<typeof Question>;
const questions = checkerOf(Question);
const answers = checkerOf(Type.Object({ agrees: Type.Boolean() }));

/**
 * Mesh client and server for failsafe leases, which keep a primary writable without a quorum. See
 * shared/databases/consent.ts.
 */
export class MeshConsents {
  readonly #transport: Pick<Transport, "request">;
  #answer: (question: Question) => Promise<boolean> = async () => false;

  constructor({ transport }: { readonly transport: Pick<Transport, "request" | "onRequest"> }) {
    this.#transport = transport;
    transport.onRequest(METHOD, async (_from, body) => ({
      agrees: questions.Check(body) && (await this.#answer(body)),
    }));
  }

  /** Passes incoming failsafe lease requests to `handler` until the result is disposed. */
  serve(answer: (question: Question) => Promise<boolean>): Disposable {
    this.#answer = answer;
    return { [Symbol.dispose]: () => void (this.#answer = async () => false) };
  }

  /** Returns whether `peer` grants the failsafe lease. Never rejects. */
  async ask(peer: MemberId, question: Question): Promise<boolean> {
    const options = { timeoutMs: ANSWER_MS_MAX };
    const answer = await this.#transport
      .request(peer, "control", METHOD, question, options)
      .catch(() => null);
    return answers.Check(answer) && answer.agrees;
  }
}
