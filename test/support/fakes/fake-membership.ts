import type { HostReport, HostView, Liveness, Membership, OwnHealth } from "#agent/ports/membership.ts";
import type { MemberId } from "#shared/lib/ids.ts";

const UNKNOWN_HOST: HostView = {
  report: null,
  liveness: "unknown",
  version: null,
  lastSeenMsAgo: null,
  rttMs: null,
  clockOffsetMs: null,
  clockAlarm: false,
};

/** A `Membership` that contains only the reports and liveness that the test injects. */
export class FakeMembership implements Membership {
  /** This agent's view of each peer. Tests may modify it. */
  readonly views = new Map<MemberId, HostView>();
  /** The health that this agent reports for itself. Tests may modify it. */
  health: OwnHealth = { score: 0, loopDelayMs: 0 };
  readonly #self: MemberId;
  readonly #listeners = new Set<(peer: MemberId) => void>();

  constructor(self: MemberId) {
    this.#self = self;
    this.views.set(self, {
      ...UNKNOWN_HOST,
      liveness: "alive",
      lastSeenMsAgo: 0,
      rttMs: 0,
      clockOffsetMs: 0,
    });
  }

  view(peer: MemberId): HostView {
    return this.views.get(peer) ?? UNKNOWN_HOST;
  }

  isAlive(peer: MemberId): boolean {
    const { liveness } = this.view(peer);
    return liveness === "alive" || liveness === "suspect";
  }

  self(): OwnHealth {
    return this.health;
  }

  /** Publishes this host's own report and ignores those of other hosts. */
  publish(report: HostReport): void {
    if (report.peer === this.#self) this.receive(report);
  }

  /** Simulates receiving a host's report, which also marks the host alive. */
  receive(report: HostReport): void {
    const before = this.view(report.peer);
    const count = (before.version?.count ?? 0) + 1;
    this.views.set(report.peer, {
      ...before,
      report: structuredClone(report),
      liveness: "alive",
      version: { incarnation: 1, count },
      lastSeenMsAgo: 0,
    });
    for (const listener of this.#listeners) listener(report.peer);
  }

  /** Sets a peer's liveness as if the failure detector had determined it. */
  setLiveness(peer: MemberId, liveness: Liveness): void {
    this.views.set(peer, { ...this.view(peer), liveness });
    for (const listener of this.#listeners) listener(peer);
  }

  onChange(listener: (peer: MemberId) => void): Disposable {
    this.#listeners.add(listener);
    return { [Symbol.dispose]: () => void this.#listeners.delete(listener) };
  }
}
