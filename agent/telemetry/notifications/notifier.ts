import { Loop } from "#agent/lib/clock/loop.ts";
import type { Issues } from "#agent/ports/issues-and-diagnostics.ts";
import type { Membership } from "#agent/ports/membership.ts";
import type { Notifications } from "#agent/ports/notifications.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { TestResult } from "#shared/contract/notifications.ts";
import type { IssueObservation } from "#shared/issues/issue-tracking.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { testMessage } from "#shared/notifications/messages.ts";
import { leads, type SenderView } from "#shared/notifications/sender-choice.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import { CHANNELS, type Channel } from "#shared/registry/queries/notification-settings.ts";
import { LedgerCopy, type LedgerCopyDeps } from "./ledger-copy.ts";
import type { Receivers } from "./receivers.ts";
import { WebhookSender } from "./webhook-sender.ts";

const POLL_MS = 5000;
const HEARTBEAT_MS = 60_000;
/** How long a channel that is off sleeps, unless the settings change. */
const OFF_MS = 3_600_000;

interface Deps extends LedgerCopyDeps {
  readonly self: MemberId;
  readonly registry: Pick<Registry, "state" | "status" | "watch">;
  readonly membership: Pick<Membership, "view">;
  readonly issues: Issues;
  readonly receivers: Receivers;
}

/** Runs the webhook and the heartbeat, each in its own loop, so that a slow receiver does not delay the other. */
export class Notifier implements Notifications, AsyncDisposable {
  readonly #deps: Deps;
  readonly #copy: LedgerCopy;
  readonly #webhook: WebhookSender;
  readonly #stack = new AsyncDisposableStack();
  #heartbeat: { readonly receiver: string; readonly atMs: number; readonly failure: string | null } | null =
    null;

  constructor(deps: Deps, options: { readonly dataDir: string }) {
    this.#deps = deps;
    this.#copy = new LedgerCopy(deps, options);
    this.#webhook = new WebhookSender({ ...deps, copy: this.#copy, view: () => this.#view() });
  }

  /** The channels that this host should send to, but cannot. */
  get issues(): readonly IssueObservation[] {
    const failures = { webhook: this.#webhook.failure, heartbeat: this.#heartbeat?.failure ?? null };
    return CHANNELS.flatMap((of) => {
      const why = failures[of];
      return why === null ? [] : { kind: "notification_failed", of, why };
    });
  }

  start(): void {
    const { registry, receivers, log } = this.#deps;
    this.#stack.use(this.#copy).start();
    const options = {
      everyMs: POLL_MS,
      onError: (err: unknown) => log.error({ err }, "failed to send notifications"),
    };
    const runs = [
      (signal: AbortSignal) => this.#webhook.run(receivers("webhook"), signal),
      (signal: AbortSignal) => this.#beat(signal),
    ];
    for (const run of runs) {
      const loop = new Loop(
        this.#deps,
        async (signal) => ((await run(signal)) ? undefined : OFF_MS),
        options,
      );
      this.#stack.use(loop).start();
      this.#stack.use(
        registry.watch(["settings"], () => {
          loop.resume();
          loop.wake();
        }),
      );
    }
  }

  async test(): Promise<TestResult[]> {
    const results = await Promise.all(CHANNELS.map((channel) => this.#test(channel)));
    return results.filter((one) => one !== null);
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#stack.disposeAsync();
  }

  async #test(channel: Channel): Promise<TestResult | null> {
    const { self, registry, receivers, clock } = this.#deps;
    const receiver = receivers(channel);
    if (receiver === null) return null;
    const [cluster, host] = [registry.state.cluster?.name ?? "", nameOf(registry.state, self)];
    const isWebhook = channel === "webhook";
    const delivery = await receiver.call(
      isWebhook ? testMessage(receiver.format, cluster, host, clock.now()) : null,
    );
    if (delivery.delivered && isWebhook) this.#webhook.forgetFailure();
    return { channel, ...delivery };
  }

  /** Only a leader with a quorum sends the heartbeat, so its silence also reveals a lost quorum. */
  async #beat(signal: AbortSignal): Promise<boolean> {
    const { receivers, clock, log } = this.#deps;
    const [receiver, atMs] = [receivers("heartbeat"), clock.monotonicMs()];
    if (receiver === null || !leads(this.#view())) {
      this.#heartbeat = null;
      return receiver !== null;
    }
    const last = this.#heartbeat;
    if (last?.receiver === receiver.id && atMs - last.atMs < HEARTBEAT_MS - POLL_MS / 2) return true;
    const { delivered, outcome } = await receiver.call(null, signal);
    signal.throwIfAborted();
    if (!delivered && outcome !== last?.failure)
      log.warn({ reason: outcome }, "failed to send the heartbeat");
    this.#heartbeat = { receiver: receiver.id, atMs, failure: delivered ? null : outcome };
    return true;
  }

  #view(): SenderView {
    const { self, registry, membership } = this.#deps;
    return { self, registry: registry.state, membership, consensus: registry.status() };
  }
}
