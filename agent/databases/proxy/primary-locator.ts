import { randomUUID } from "node:crypto";

import { ANY_PORT, SignedDatagrams } from "#agent/lib/signed-datagrams.ts";
import type { WatchedNode } from "#shared/databases/ha/failsafe-renewer.ts";
import type { PrimaryQuery } from "#shared/databases/proxy/control-messages.ts";

/** Asks replicas' watchdogs whether they hold the lease. */
export class PrimaryLocator {
  readonly #datagrams: SignedDatagrams<PrimaryQuery>;
  #nonce = "";

  /** @param onLocated Called for each replica that shows a lease in reply to the latest query. */
  constructor(onLocated: (node: string, term: number) => void) {
    this.#datagrams = new SignedDatagrams({
      onMessage: (message) => {
        if (message.type === "located" && message.nonce === this.#nonce)
          onLocated(message.node, message.term);
      },
    });
  }

  /** Keeps its sockets open only while there are replicas to ask. */
  ask(replicas: readonly WatchedNode[], key: string | null): void {
    this.#datagrams.configure(replicas.length === 0 ? [] : ANY_PORT, key);
    const nonce = (this.#nonce = randomUUID());
    for (const { node, addresses } of replicas)
      for (const address of addresses) this.#datagrams.send({ type: "locate", node, nonce }, address);
  }
}
