import type { Controller, ControllerView } from "#agent/ports/controllers.ts";
import { challengeHostsOf } from "#shared/acme/challenge-hosts.ts";
import { dueOrders, mayValidate, needsNewAccount, usableAccountOf } from "#shared/acme/next-orders.ts";
import { acmeSettingsOf } from "#shared/acme/settings.ts";
import { trackLostKeys, trackNames } from "#shared/acme/tracked-names.ts";
import type { ClusterView } from "#shared/instances/cluster-view.ts";
import { backoffMs } from "#shared/lib/backoff.ts";
import type { AcmeAccount, SiteCertificate } from "#shared/registry/records/site-certificate.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { replaceAccount } from "./account-replacement.ts";
import { commit, OrderAttempt, type AttemptDeps } from "./order-attempt.ts";
import { RenewalWatch } from "./renewal-watch.ts";
import { isRehearsal } from "#shared/registry/queries/rehearsal.ts";

const INTERVAL_MS = 1000;
/** The longest pause after results that could not be recorded. The registry's own back-off cannot count those. */
const PAUSE_MS_MAX = 300_000;

interface Deps extends AttemptDeps {
  readonly membership: ClusterView["membership"];
}

interface RunningAttempt {
  readonly thumbprint: string;
  readonly record: SiteCertificate;
  readonly stop: AbortController;
}

type State = Readonly<RegistryState>;

/** Obtains and renews the certificates of sites. All its progress is in the registry, so a new leader carries on. */
export class CertificateController implements Controller {
  readonly #deps: Deps;
  /** The running attempts by name. */
  readonly #attempts = new Map<string, RunningAttempt>();
  readonly #watch: RenewalWatch;
  /** Aborts when this agent stops leading. */
  #term = new AbortController();
  #isSubmitting = false;
  #notBeforeMs = 0;
  #failures = 0;
  /** Since when only some hosts have served challenges. */
  #partialSinceMs: number | null = null;

  constructor(deps: Deps) {
    this.#deps = deps;
    this.#watch = new RenewalWatch(deps);
  }

  run({ state, nowMs }: Pick<ControllerView, "state" | "nowMs">): void {
    if (isRehearsal(state)) return;
    const account = usableAccountOf(state);
    for (const [name, { thumbprint, record, stop }] of this.#attempts)
      if (thumbprint !== account?.thumbprint || state.siteCertificates.get(name)?.isUsed !== record.isUsed)
        stop.abort();
    if (this.#isSubmitting || nowMs < this.#notBeforeMs) return;
    this.#notBeforeMs = nowMs + INTERVAL_MS;
    const { clock, isLost } = this.#deps;
    const tracking = trackNames(state, clock.now()) ?? trackLostKeys(state, isLost);
    if (tracking !== null) this.#submitting(commit(this.#deps, tracking));
    else if (needsNewAccount(state, isLost)) this.#submitting(this.#replaceAccount(state));
    else if (account !== null) {
      this.#watch.run(state, account.directory);
      this.#startAttempts(state, account, nowMs);
    }
  }

  reset(): void {
    this.#term.abort();
    this.#term = new AbortController();
    this.#watch.reset();
    for (const { stop } of this.#attempts.values()) stop.abort();
    [this.#notBeforeMs, this.#failures, this.#partialSinceMs] = [0, 0, null];
  }

  async #replaceAccount(state: State): Promise<void> {
    await replaceAccount(this.#deps, state, this.#term.signal);
    this.#partialSinceMs = null;
  }

  #startAttempts(state: State, account: AcmeAccount, nowMs: number): void {
    const hosts = challengeHostsOf({ registry: state, membership: this.#deps.membership });
    const isPartial = hosts.serving > 0 && hosts.lacking.length > 0;
    this.#partialSinceMs = isPartial ? (this.#partialSinceMs ?? nowMs) : null;
    const validates = mayValidate(hosts, nowMs - (this.#partialSinceMs ?? nowMs));
    const { email } = acmeSettingsOf(state);
    for (const record of dueOrders(state, account, this.#deps.clock.now(), this.#attempts, validates)) {
      const stop = new AbortController();
      this.#attempts.set(record.name, { thumbprint: account.thumbprint, record, stop });
      const attempt = new OrderAttempt(this.#deps, { account, email, record, signal: stop.signal });
      void this.#pauseOnError(attempt.run(), stop.signal).finally(() => this.#attempts.delete(record.name));
    }
  }

  #submitting(work: Promise<unknown>): void {
    this.#isSubmitting = true;
    void this.#pauseOnError(work, this.#term.signal).finally(() => {
      this.#isSubmitting = false;
    });
  }

  async #pauseOnError(work: Promise<unknown>, signal: AbortSignal): Promise<void> {
    try {
      await work;
      this.#failures = 0;
    } catch (error) {
      if (signal.aborted) return;
      const pauseMs = backoffMs(this.#failures, INTERVAL_MS, PAUSE_MS_MAX);
      this.#failures += 1;
      this.#notBeforeMs += pauseMs;
      this.#deps.log.warn({ err: error, pauseMs }, "cannot record the progress of certificates");
    }
  }
}
