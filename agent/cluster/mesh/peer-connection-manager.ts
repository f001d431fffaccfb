import type { Connection, Stream } from "@libp2p/interface";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { PeerEvent, StreamClass } from "#agent/ports/mesh-transport.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { Prng } from "#shared/lib/prng.ts";
import { isTimeout } from "./dial-errors.ts";
import type { Dialer } from "./dialer.ts";
import type { MeshHandlers } from "./message-dispatch-table.ts";
import { type LinkOwner, Link } from "./peer-link.ts";
import type { ByeReason, WireHello } from "./wire-protocol.ts";
import { HOST_ADDRESSES_MAX } from "#shared/lib/limits.ts";
import { byText } from "#shared/lib/canonical-json.ts";
import { DialBackoff } from "./dial-backoff.ts";
import { type DialQueue, dialsFirst, type DialSlot } from "./dial-queue.ts";
import { helloMismatch } from "./handshake-mismatch.ts";
import { isPersistentRefusal, LinkRefusals } from "./link-refusals.ts";
import { type KeyHolder, DuplicateIdentities } from "./duplicate-identities.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";

/** Ping timeout when testing an existing link, e.g. because a second connection arrived. */
const PROBE_MS = 1000;
/** Ping timeout for the link of a peer declared dead; shorter than redialing takes. */
const DEAD_PEER_PROBE_MS = 3000;
/** Timeout for dialing another host that has the peer's key. Shorter than the connecting peer's handshake timeout. */
const DUPLICATE_CHECK_TIMEOUT_MS = 2000;
/** Number of discovered addresses retained, and the minimum interval between the dials they trigger. */
const HINTS_MAX = 4;
const HINT_MS = 1000;
/** How long an idle temporary link stays open for reuse. */
const IDLE_TIMEOUT_MS = 30_000;

export interface PeerDeps {
  readonly self: MemberId;
  readonly clock: Clock;
  readonly log: Log;
  readonly prng: Prng;
  readonly handlers: MeshHandlers;
  readonly dialQueue: DialQueue;
  /** Returns this agent's current hello for link handshakes; null while it belongs to no cluster. */
  readonly hello: () => WireHello | null;
  /** Opens a dedicated connection to one of the addresses, or rejects. Calls `onConnected` when TCP connects. */
  readonly dial: Dialer["dial"];
  readonly openStream: (connection: Connection, kind: StreamClass) => Promise<Stream>;
  readonly emit: (event: PeerEvent) => void;
}

/**
 * Maintains at most one active link to a member. A persistent link is redialed indefinitely. Other links are opened
 * when needed and closed by the dialer when idle; the peer redials if the link is persistent on its side.
 *
 * One side of each pair dials first; the other dials only after a delay.
 *
 * Simultaneous dials produce two candidates. The side with the smaller peer id is the arbiter and the only one that
 * refuses: it keeps its current link if that responds to a ping. The other side follows, so both end up on the same
 * link, and the first one ready is used immediately.
 */
export class Peer implements LinkOwner {
  readonly id: MemberId;
  readonly #deps: PeerDeps;
  readonly #isArbiter: boolean;
  readonly #dialsFirst: boolean;
  readonly #backOff: DialBackoff;
  readonly #refusals: LinkRefusals;
  #closed = false;
  #isPersistent: boolean;
  #isRefusing = false;
  #temporaryLinkDial: Promise<void> | null = null;
  /** The temporary peer link whose idle timer is running, so that no second timer starts. */
  #temporaryLink: Link | null = null;
  readonly #candidates = new Map<string, Link>();
  #addresses: readonly string[] = [];
  #learnt: readonly string[] = [];
  #hinted: readonly string[] = [];
  #nextHintMs = 0;
  #link: Link | null = null;
  /** The most recently accepted link, which may not be up yet. Only the side that arbitrates duplicates uses it. */
  #chosen: Link | null = null;
  /** The link currently being pinged because its peer was declared dead. */
  #probedLink: Link | null = null;
  #activeDial: AbortController | null = null;
  #wait: AbortController | null = null;
  #admitting: Promise<void> = Promise.resolve();
  readonly #duplicates: DuplicateIdentities;

  constructor(deps: PeerDeps, options: { readonly id: MemberId; readonly isPersistent: boolean }) {
    this.id = options.id;
    this.#isPersistent = options.isPersistent;
    this.#deps = deps;
    this.#isArbiter = byText(deps.self, options.id) < 0;
    this.#dialsFirst = dialsFirst(deps.self, options.id);
    this.#backOff = new DialBackoff({ prng: deps.prng });
    this.#refusals = new LinkRefusals(deps, { peer: options.id });
    this.#duplicates = new DuplicateIdentities({
      clock: deps.clock,
      isAt: (addresses) => this.#respondsAt(addresses),
    });
  }

  get link(): Link | null {
    return this.#link;
  }

  get isMissing(): boolean {
    return this.#isPersistent && this.#link === null;
  }

  /** Whether the peer was reachable on the last dial but refused the link. Timeouts do not count. */
  get isRefusing(): boolean {
    return this.#isRefusing && this.#link === null;
  }

  get tooOldVersion(): string | null {
    return this.#refusals.tooOldVersion;
  }

  setPersistent(isPersistent: boolean): void {
    if (isPersistent === this.#isPersistent) return;
    this.#isPersistent = isPersistent;
    if (!isPersistent) this.#closeWhenIdle();
    else if (this.#link === null) this.scheduleDial();
  }

  /** Returns the link, dialing first if it is not a persistent one. Returns null if no link is up. */
  async connectIfNeeded(): Promise<Link | null> {
    const isIdle = this.#link === null && this.#activeDial === null && !this.#isPersistent && !this.#closed;
    if (isIdle) this.#temporaryLinkDial = this.#dial().finally(() => (this.#temporaryLinkDial = null));
    await this.#temporaryLinkDial;
    return this.#link;
  }

  /** Sets the peer's addresses from the registry. A change triggers a dial. */
  setAddresses(addresses: readonly string[]): void {
    if (addresses.length === this.#addresses.length && addresses.every((a, i) => a === this.#addresses[i])) {
      return;
    }
    this.#addresses = addresses;
    this.#backOff.reset();
    this.scheduleDial();
  }

  /** Adds a discovered address, unverified until the handshake, and dials it if the peer has no link. */
  hint(address: string): void {
    const nowMs = this.#deps.clock.monotonicMs();
    if (this.#link !== null || nowMs < this.#nextHintMs) return;
    this.#nextHintMs = nowMs + HINT_MS;
    this.#hinted = [...new Set([address, ...this.#hinted])].slice(0, HINTS_MAX);
    this.#backOff.reset();
    this.scheduleDial();
  }

  /** Dials now, or later if the peer dials first. A no-op if linked, dialing or not in a cluster. */
  scheduleDial(): void {
    this.#cancelWait();
    if (this.#dialsFirst) this.#dialUnlessLinked();
    else if (this.#activeDial === null) this.#dialIn(this.#backOff.headStart());
  }

  async isResponsive(): Promise<boolean> {
    return (await (await this.connectIfNeeded())?.probe(PROBE_MS)) ?? false;
  }

  /** Drops a dead peer's link if a ping times out, to avoid TCP backoff after a partition heals. */
  async dropIfUnresponsive(): Promise<void> {
    const link = this.#link;
    if (link === null || this.#probedLink === link) return;
    this.#probedLink = link;
    if (!(await link.probe(DEAD_PEER_PROBE_MS))) link.abort("silent");
    if (this.#probedLink === link) this.#probedLink = null;
  }

  /** Attaches a stream that the peer opened on an inbound connection. */
  takeStream(connection: Connection, kind: StreamClass, stream: Stream): void {
    this.#backOff.reset();
    this.#cancelWait(); // The outcome of this inbound connection determines the next dial.
    const link = this.#candidates.get(connection.id) ?? this.#candidate(connection, false);
    link.attach(kind, stream);
  }

  /** Ends all links and redials after the cluster identity has changed. */
  restart(reason: ByeReason): void {
    this.#endAll(reason);
    this.#refusals.clear();
    this.#backOff.reset();
    this.scheduleDial();
  }

  /** Ends all links permanently, when the peer is removed or the mesh stops. */
  close(reason: ByeReason): void {
    this.#closed = true;
    this.#activeDial?.abort();
    this.#cancelWait();
    this.#endAll(reason);
  }

  onHello(link: Link, hello: WireHello): void {
    this.#admitting = this.#admitting
      .then(() => this.#admit(link, hello))
      .catch((error: unknown) => {
        this.#deps.log.error({ peer: this.id, err: error }, "admission failed");
        link.abort("admission failed");
      });
  }

  onUp(link: Link): void {
    const old = this.#link;
    const { hello } = link;
    if (hello === null) return;
    this.#link = link;
    this.#learnt = hello.meshAddrs.slice(0, HOST_ADDRESSES_MAX);
    this.#hinted = [];
    this.#refusals.clear();
    this.#isRefusing = false;
    this.#backOff.reset();
    this.#cancelWait();
    const restarted = old !== null && old.boot !== link.boot;
    if (restarted) this.#deps.emit({ type: "down", peer: this.id, reason: "restarted" });
    old?.end("replaced");
    this.#closeWhenIdle();
    if (old === null || restarted) {
      this.#deps.log.info(
        { peer: this.id, remote: link.remoteAddr, dialed: link.dialed, software: hello.software },
        "peer up",
      );
      this.#deps.emit({ type: "up", peer: this.id, hello });
    }
  }

  onEnded(link: Link, reason: string, byPeer: boolean): void {
    for (const [connection, candidate] of this.#candidates) {
      if (candidate === link) this.#candidates.delete(connection);
    }
    if (this.#chosen === link) this.#chosen = null;
    if (byPeer) this.#refusals.onRefusedByPeer(link, reason);
    const wasUp = this.#link === link;
    if (wasUp) {
      this.#link = null;
      this.#deps.log[reason === "unused" ? "debug" : "info"]({ peer: this.id, reason }, "peer down");
      this.#deps.emit({ type: "down", peer: this.id, reason });
    }
    if (this.#activeDial === null) this.#retry(reason, wasUp ? 0 : link.ageMs);
  }

  #candidate(connection: Connection, dialed: boolean): Link {
    const { handlers, clock, log } = this.#deps;
    const link = new Link(
      { connection, owner: this, handlers, clock, log },
      { peer: this.id, dialed, isArbiter: this.#isArbiter },
    );
    this.#candidates.set(connection.id, link);
    return link;
  }

  /** Accepts or refuses a candidate link. Runs for one candidate at a time, in order of hello arrival. */
  async #admit(link: Link, theirs: WireHello): Promise<void> {
    const ours = this.#deps.hello();
    if (ours === null) {
      link.end("not_a_member");
      return;
    }
    const reason = helloMismatch(ours, theirs);
    if (reason !== null) {
      this.#refusals.refuse(link, reason, ours, theirs);
      return;
    }
    const verdict = await this.#resolveConflict(link);
    if (verdict === "take") {
      this.#chosen = link;
      link.accept(ours);
    } else {
      link.end(verdict);
    }
  }

  async #resolveConflict(candidate: Link): Promise<"take" | "duplicate" | "identity_in_use"> {
    if (this.#duplicates.areKnown && (await this.#duplicates.hasOther(keyHolderOf(candidate))))
      return "identity_in_use";
    const current = this.#isArbiter ? this.#chosen : this.#link;
    if (current === null) return "take";
    const sameBoot = current.boot === candidate.boot;
    if (sameBoot && !this.#isArbiter) return "take";
    if (!(await current.probe(PROBE_MS))) {
      if (current !== this.#link) current.end("replaced"); // An active link is closed only once its replacement is up.
      return "take";
    }
    if (sameBoot) return "duplicate";
    this.#refuseBoth(current, candidate);
    return "identity_in_use";
  }

  #refuseBoth(current: Link, candidate: Link): void {
    const both = [keyHolderOf(current), keyHolderOf(candidate)];
    for (const holder of both) this.#duplicates.add(holder);
    const hosts = both.map(({ meshAddrs, remoteAddr }) => [remoteAddr, ...meshAddrs]);
    this.#deps.log.error(
      { peer: this.id, hosts },
      "two live hosts have the same key (a cloned disk?); both are refused until one is gone",
    );
    current.end("identity_in_use");
    this.#link?.end("identity_in_use");
  }

  async #respondsAt(addresses: readonly string[]): Promise<boolean> {
    try {
      const signal = AbortSignal.timeout(DUPLICATE_CHECK_TIMEOUT_MS);
      const connection = await this.#deps.dial(this.id, addresses, signal);
      connection.abort(new Error("identity probe finished"));
      return true;
    } catch {
      return false;
    }
  }

  #dialUnlessLinked(): void {
    this.#cancelWait();
    if (this.#closed || !this.isMissing || this.#activeDial !== null) return;
    if (this.#deps.hello() === null) return;
    void this.#dial();
  }

  async #dial(): Promise<void> {
    const { dialQueue, log } = this.#deps;
    const controller = new AbortController();
    this.#activeDial = controller;
    this.#isRefusing = false;
    let reason: string | null = null;
    using slot = await dialQueue.acquire(this.#dialsFirst);
    try {
      // While the dial was queued, the peer may have connected or the link may have become unnecessary.
      const hasConnection = this.#link !== null || this.#candidates.size > 0;
      const isNeeded = this.#isPersistent || this.#temporaryLinkDial !== null;
      if (isNeeded && !hasConnection) reason = await this.#dialOnce(slot, controller.signal);
      if (reason !== null) log.debug({ peer: this.id, reason }, "dial failed");
    } catch (error) {
      // A peer that was linked before may only be restarting, and need not have this agent among its own links.
      if (errorCode(error) === "ECONNREFUSED" && this.#learnt.length === 0)
        this.#backOff.recordRefusedConnection();
      log.debug({ peer: this.id, err: error }, "dial failed");
    }
    this.#activeDial = null;
    this.#retry(reason ?? "", slot.busyMs);
  }

  /** Dials, opens both streams and sends the hello. Returns null on success, otherwise the failure reason. */
  async #dialOnce(slot: DialSlot, signal: AbortSignal): Promise<string | null> {
    signal.throwIfAborted();
    const addresses = [...new Set([...this.#hinted, ...this.#addresses, ...this.#learnt])];
    const connection = await this.#deps.dial(this.id, addresses, signal, () => slot.markConnected());
    const hello = this.#deps.hello();
    if (signal.aborted || hello === null) {
      connection.abort(new Error("no longer needed"));
      return "no longer needed";
    }
    const link = this.#candidate(connection, true);
    try {
      const [control, bulk] = await Promise.all([
        this.#deps.openStream(connection, "control"),
        this.#deps.openStream(connection, "bulk"),
      ]);
      link.attach("control", control);
      link.attach("bulk", bulk);
    } catch (error) {
      link.abort("streams refused");
      this.#isRefusing = !isTimeout(error);
      throw error;
    }
    link.sendHello(hello);
    const reason = await link.settled;
    this.#isRefusing = reason !== null && reason !== "silent";
    return reason;
  }

  /** Schedules the next dial. `busyMs` is how long the peer was connected without completing the handshake. */
  #retry(reason: string, busyMs: number): void {
    if (this.#wait !== null) return;
    this.#dialIn(this.#waitAfter(reason, busyMs) + (this.#dialsFirst ? 0 : this.#backOff.headStart()));
  }

  #dialIn(ms: number): void {
    if (this.#closed || !this.isMissing) return;
    const wait = new AbortController();
    this.#wait = wait;
    this.#deps.clock.sleep(ms, wait.signal).then(
      () => this.#dialUnlessLinked(),
      () => undefined,
    );
  }

  #waitAfter(reason: string, busyMs: number): number {
    if (reason === "identity_in_use") return this.#backOff.medium();
    return isPersistentRefusal(reason) ? this.#backOff.longest() : this.#backOff.next(busyMs);
  }

  #cancelWait(): void {
    this.#wait?.abort();
    this.#wait = null;
  }

  /** Closes a temporary link once it is idle. Only the dialer does so, or a link persistent on one side would flap. */
  #closeWhenIdle(): void {
    const link = this.#link;
    if (this.#isPersistent || link === null || !link.dialed || this.#temporaryLink === link) return;
    this.#temporaryLink = link;
    const check = (): void => {
      if (this.#isPersistent || this.#link !== link) {
        if (this.#temporaryLink === link) this.#temporaryLink = null;
      } else if (link.idleMs >= IDLE_TIMEOUT_MS) link.end("unused");
      else void this.#deps.clock.sleep(IDLE_TIMEOUT_MS - link.idleMs).then(check);
    };
    check();
  }

  #endAll(reason: ByeReason): void {
    for (const link of this.#candidates.values()) link.end(reason);
  }
}

function keyHolderOf({ boot, hello, remoteAddr }: Link): KeyHolder {
  return { boot: boot ?? "", meshAddrs: hello?.meshAddrs ?? [], remoteAddr };
}
