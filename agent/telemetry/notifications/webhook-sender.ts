import type { Clock } from "#agent/ports/clock.ts";
import type { Issues } from "#agent/ports/issues-and-diagnostics.ts";
import type { Log } from "#agent/ports/log.ts";
import { isRegistryStale } from "#shared/issues/rule-types.ts";
import { EMPTY_LEDGER, isOpen, unsentNotices, withSent } from "#shared/notifications/ledger.ts";
import { alertsOf, slackMessage } from "#shared/notifications/messages.ts";
import { afterFailure, afterMessage, RESTED } from "#shared/notifications/pacing.ts";
import { senderRoleOf, ledgerHolders, type SenderView } from "#shared/notifications/sender-choice.ts";
import {
  needsNoQuorum,
  NOTHING_SEEN,
  observe,
  recordTransitions,
} from "#shared/notifications/transitions.ts";
import { notifiesOfWarnings } from "#shared/registry/queries/notification-settings.ts";
import type { LedgerCopy } from "./ledger-copy.ts";
import type { Receiver } from "./receivers.ts";

/** Alertmanager forgets its alerts when it restarts, so the firing ones are sent again at this interval. */
const RESEND_MS = 60_000;
/** How long a stand-in waits for a quorum. An agent that has just started knows no other host, and its copy may be old. */
const STAND_IN_AFTER_MS = 30_000;

interface Deps {
  readonly view: () => SenderView;
  readonly issues: Issues;
  readonly copy: Pick<LedgerCopy, "current" | "load" | "replace" | "exchange">;
  readonly clock: Pick<Clock, "now" | "monotonicMs">;
  readonly log: Log;
}

/** This host's part in sending the cluster's issues to the webhook. There is no queue: a retry sends what is unsent then. */
export class WebhookSender {
  readonly #deps: Deps;
  #watch = NOTHING_SEEN;
  #pace = RESTED;
  #receiverId: string | null = null;
  #sentMs = -Infinity;
  #leadsSinceMs: number | null = null;
  #staleSinceMs: number | null = null;
  /** Whether the leader may lack something that this host recorded as a sender, perhaps before its restart. */
  #mustHandOver = true;
  /** Why this host's last attempt failed, while it is the sender. */
  failure: string | null = null;

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  /** Returns false if there is nothing to do until the settings change. */
  async run(receiver: Receiver | null, signal: AbortSignal): Promise<boolean> {
    const { copy, issues, clock } = this.#deps;
    await copy.load();
    if (this.#receiverId !== (receiver?.id ?? null)) this.forgetFailure();
    this.#receiverId = receiver?.id ?? null;
    if (receiver === null) return this.#turnOff();
    const view = this.#deps.view();
    const [role, atMs] = [senderRoleOf(view), clock.monotonicMs()];
    const isStale = isRegistryStale(view.consensus);
    this.#leadsSinceMs = role === "leader" ? (this.#leadsSinceMs ?? atMs) : null;
    this.#staleSinceMs = isStale ? (this.#staleSinceMs ?? atMs) : null;
    const standsIn = role === "stand_in" && atMs - (this.#staleSinceMs ?? atMs) >= STAND_IN_AFTER_MS;
    this.#watch =
      role === "none"
        ? NOTHING_SEEN
        : observe(this.#watch, copy.current, { issues: issues.list(), atMs, isStale });
    if (role === "leader" || standsIn) await this.#send(view, receiver, signal);
    else await this.#handOver(view, signal);
    return true;
  }

  /** Has the next run try at once. */
  forgetFailure(): void {
    this.failure = null;
    if (this.#pace.failures > 0) this.#pace = RESTED;
  }

  /** A webhook that is set up later must not hear of old issues. */
  #turnOff(): boolean {
    const { copy, view } = this.#deps;
    const { consensus } = view();
    [this.#watch, this.#leadsSinceMs, this.#staleSinceMs] = [NOTHING_SEEN, null, null];
    // A registry that is being replayed may not have its settings yet.
    if (consensus.ageMs !== null && !isRegistryStale(consensus)) copy.replace(EMPTY_LEDGER);
    return copy.current.notices.length > 0;
  }

  async #handOver({ self, consensus: { leader } }: SenderView, signal: AbortSignal): Promise<void> {
    const { copy } = this.#deps;
    this.failure = null;
    if (!this.#mustHandOver || leader === null || leader === self) return;
    this.#mustHandOver = copy.current.notices.length > 0 && (await copy.exchange(leader, signal)) === null;
  }

  async #send(view: SenderView, receiver: Receiver, signal: AbortSignal): Promise<void> {
    const { copy, clock } = this.#deps;
    const share = (hasChanged: boolean) =>
      Promise.all(ledgerHolders(view).map((peer) => copy.exchange(peer, signal, hasChanged)));
    const others = await share(false);
    const leadsSinceMs = this.#leadsSinceMs;
    if (leadsSinceMs === null && others.some((one) => one?.hasQuorum)) {
      this.failure = null;
      return;
    }
    this.#mustHandOver = true;
    const before = copy.current;
    const includesWarnings = notifiesOfWarnings(view.registry);
    copy.replace(
      recordTransitions(before, this.#watch, { now: clock.now(), leadsSinceMs, includesWarnings }),
    );
    if (receiver.problem !== null) this.failure = receiver.problem;
    else await this.#deliver(view.registry.cluster?.name ?? "", receiver, signal);
    if (copy.current !== before) await share(true);
  }

  async #deliver(cluster: string, receiver: Receiver, signal: AbortSignal): Promise<void> {
    const { copy, clock, log } = this.#deps;
    // A key that was missing has arrived.
    if (this.#pace.failures === 0) this.failure = null;
    const unsent = unsentNotices(copy.current, receiver.id);
    const isAlertmanager = receiver.format === "alertmanager";
    // A stand-in would revive the alerts that a leader beyond a partition has resolved.
    const firing = copy.current.notices.filter(
      (one) => isAlertmanager && isOpen(one) && (this.#leadsSinceMs !== null || needsNoQuorum(one)),
    );
    const nowMs = clock.monotonicMs();
    const mustResend = firing.length > 0 && nowMs - this.#sentMs >= RESEND_MS;
    if (nowMs < this.#pace.nextMs || (unsent.length === 0 && !mustResend)) return;
    const body = isAlertmanager
      ? alertsOf(cluster, [...new Set([...unsent, ...firing])], clock.now())
      : slackMessage(cluster, unsent);
    const { delivered, outcome } = await receiver.call(body, signal);
    if (!delivered) {
      signal.throwIfAborted();
      [this.failure, this.#pace] = [outcome, afterFailure(this.#pace, clock.monotonicMs())];
      log.warn({ reason: outcome }, "failed to notify the webhook");
      return;
    }
    [this.failure, this.#sentMs] = [null, nowMs];
    // Alertmanager groups and paces its own messages.
    this.#pace = isAlertmanager ? RESTED : afterMessage(this.#pace, nowMs);
    copy.replace(withSent(copy.current, unsent, receiver.id, clock.now()));
    const began = unsent.filter(isOpen).length;
    if (unsent.length > 0) log.info({ began, ended: unsent.length - began }, "notified the webhook");
  }
}
