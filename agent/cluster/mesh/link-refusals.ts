import type { Link } from "./peer-link.ts";
import type { ByeReason, WireHello } from "./wire-protocol.ts";
import type { Log } from "#agent/ports/log.ts";
import type { PeerEvent } from "#agent/ports/mesh-transport.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { UPGRADE_STEP } from "#shared/lib/oldest-peer.ts";

/** Reasons for refusing a peer link that rarely resolve themselves, so a quick redial is pointless. */
const PERSISTENT_REASONS: readonly string[] = [
  "other_cluster",
  "other_incarnation",
  "other_lineage",
  "other_protocol",
  "too_old",
  "identity_in_use",
  "violation",
];

export function isPersistentRefusal(reason: string): boolean {
  return PERSISTENT_REASONS.includes(reason);
}

interface Deps {
  readonly self: MemberId;
  readonly log: Log;
  readonly emit: (event: PeerEvent) => void;
}

/**
 * Reports refused links to one peer. Refusals repeat on every dial, so each reason is logged once until `clear`; events
 * are emitted every time.
 */
export class LinkRefusals {
  readonly #deps: Deps;
  readonly #peer: MemberId;
  readonly #logged = new Set<string>();
  /** The version of the peer's agent, if that was refused as too old. */
  tooOldVersion: string | null = null;

  constructor(deps: Deps, options: { readonly peer: MemberId }) {
    this.#deps = deps;
    this.#peer = options.peer;
  }

  clear(): void {
    this.#logged.clear();
    this.tooOldVersion = null;
  }

  /**
   * Ends a link to a peer whose hello does not match. If only the incarnation or lineage differs, sends the hello first so
   * that both sides can determine which is outdated.
   */
  refuse(link: Link, reason: ByeReason, ours: WireHello, theirs: WireHello): void {
    const { log, emit } = this.#deps;
    const peer = this.#peer;
    const isOtherIncarnation = reason === "other_incarnation" || reason === "other_lineage";
    if (isOtherIncarnation && !link.dialed) link.sendHello(ours);
    link.end(reason);
    const { incarnation } = theirs;
    const fields = { peer, remote: link.remoteAddr, reason, incarnation };
    if (reason === "too_old") {
      this.tooOldVersion = theirs.software;
      const text = `refused a member whose agent is too old; ${UPGRADE_STEP}`;
      this.#logOnce(reason, () => log.error({ ...fields, software: theirs.software }, text));
      return;
    }
    if (reason === "other_incarnation" && incarnation < ours.incarnation) {
      this.#logOnce(reason, () => log.info(fields, "a member is still in an earlier incarnation"));
      return;
    }
    this.#logOnce(reason, () => log.warn(fields, "member refused"));
    if (reason === "other_incarnation") emit({ type: "outlived", peer, incarnation });
    if (reason === "other_lineage") emit({ type: "apart", peer, incarnation });
  }

  onRefusedByPeer(link: Link, reason: string): void {
    const { log, self } = this.#deps;
    const fields = { peer: this.#peer, remote: link.remoteAddr, reason };
    if (reason === "identity_in_use") {
      const text = "refused: another live host has this agent's key (a cloned disk?)";
      this.#logOnce(reason, () => log.error({ ...fields, self }, text));
    } else if (isPersistentRefusal(reason)) {
      // If the peer's hello arrived, this side refuses the link too and logs more detail.
      if (link.hello !== null && reason !== "violation") return;
      this.#logOnce(reason, () => log.warn(fields, "refused by a member"));
    }
  }

  #logOnce(reason: string, writeLog: () => void): void {
    if (this.#logged.has(reason)) return;
    this.#logged.add(reason);
    writeLog();
  }
}
