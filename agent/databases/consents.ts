import { Type } from "typebox";

import type { Transport } from "#agent/ports/transport.ts";
import { checkerOf } from "#shared/lib/checker.ts";
import type { MemberId } from "#shared/lib/ids.ts";

const METHOD = "engines.consent";
/** Longest that a host may take to say whether it agrees; later is too late for the lease. Milliseconds. */
const ANSWER_MS_MAX = 1000;

/** Whether the master of that term may go on although it hears no majority: asked for one other database of its set. */
export const Question = Type.Object({ node: Type.String(), replicaset: Type.String(), term: Type.Integer() });
export type Question = Type.Static<typeof Question>;
const questions = checkerOf(Question);
const answers = checkerOf(Type.Object({ agrees: Type.Boolean() }));

/** Asks the agents of other hosts whether a master may go on, and answers them. See shared/databases/consent.ts. */
export class MeshConsents {
  readonly #transport: Pick<Transport, "request">;
  #answer: (question: Question) => Promise<boolean> = async () => false;

  constructor({ transport }: { readonly transport: Pick<Transport, "request" | "onRequest"> }) {
    this.#transport = transport;
    transport.onRequest(METHOD, async (_from, body) => ({
      agrees: questions.Check(body) && (await this.#answer(body)),
    }));
  }

  /** Until disposed of, the databases of this host are asked. */
  serve(answer: (question: Question) => Promise<boolean>): Disposable {
    this.#answer = answer;
    return { [Symbol.dispose]: () => void (this.#answer = async () => false) };
  }

  /** Never rejects. */
  async ask(peer: MemberId, question: Question): Promise<boolean> {
    const options = { timeoutMs: ANSWER_MS_MAX };
    const answer = await this.#transport
      .request(peer, "control", METHOD, question, options)
      .catch(() => null);
    return answers.Check(answer) && answer.agrees;
  }
}
