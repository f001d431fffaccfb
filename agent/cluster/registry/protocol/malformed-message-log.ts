import type { Log } from "#agent/ports/log.ts";
import type { MemberId } from "#shared/lib/ids.ts";

const WARNINGS_MAX = 1000;

/** Warns of malformed messages: once per peer and reason, so that a hostile peer cannot fill the log. */
export class MalformedMessages {
  readonly #log: Log;
  readonly #warned = new Set<string>();

  constructor(deps: { readonly log: Log }) {
    this.#log = deps.log;
  }

  dropped(peer: MemberId, kind: string, why: string): void {
    const key = `${peer} ${kind} ${why}`;
    if (this.#warned.has(key) || this.#warned.size >= WARNINGS_MAX) return;
    this.#warned.add(key);
    this.#log.warn({ peer, kind, why }, "dropped a malformed peer message");
  }
}
