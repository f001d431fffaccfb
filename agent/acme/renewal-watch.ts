import { nextCheckAt, watchedCertificates } from "#shared/acme/renewal-checks.ts";
import { certificateContext, type SiteCertificate } from "#shared/registry/records/site-certificate.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { chainIn, commit, decryptPem, type AttemptDeps } from "./order-attempt.ts";

/** How many certificates one child process asks about. */
const BATCH_MAX = 16;

type Issued = NonNullable<SiteCertificate["issued"]>;

/**
 * Asks the CA when to renew each certificate, and records a window that has changed. The times of the checks are only
 * in memory, so a new leader begins with a check of all.
 */
export class RenewalWatch {
  readonly #deps: AttemptDeps;
  #checks = new Map<string, { readonly obtainedAt: number; readonly nextAt: number }>();
  #running: AbortController | null = null;

  constructor(deps: AttemptDeps) {
    this.#deps = deps;
  }

  run(state: Readonly<RegistryState>, directory: string): void {
    if (this.#running !== null) return;
    const now = this.#deps.clock.now();
    for (const name of this.#checks.keys()) if (!state.siteCertificates.has(name)) this.#checks.delete(name);
    const due = watchedCertificates(state, directory, now).filter(({ name, issued }) => {
      const last = this.#checks.get(name);
      return last?.obtainedAt !== issued.obtainedAt || last.nextAt <= now;
    });
    if (due.length === 0) return;
    const { signal } = (this.#running = new AbortController());
    void this.#check(directory, due.slice(0, BATCH_MAX), signal)
      .catch((err: unknown) => {
        if (!signal.aborted) this.#deps.log.warn({ err }, "cannot record when to renew certificates");
      })
      .finally(() => (this.#running = null));
  }

  reset(): void {
    this.#running?.abort();
    this.#checks = new Map();
  }

  async #check(
    directory: string,
    batch: readonly { readonly name: string; readonly issued: Issued }[],
    signal: AbortSignal,
  ): Promise<void> {
    const { client, clock, log } = this.#deps;
    const checks = this.#checks;
    // Whatever ends this batch early counts as a failed check.
    for (const { name, issued } of batch)
      checks.set(name, { obtainedAt: issued.obtainedAt, nextAt: nextCheckAt(null, clock.now()) });
    const chains = batch.map(({ name, issued }) =>
      chainIn(decryptPem(this.#deps, issued.ciphertext, certificateContext(name, "issued"))),
    );
    const results = await client.renewalInfo(directory, chains, signal);
    for (const [i, { name, issued }] of batch.entries()) {
      const result = "reason" in results ? results : results[i];
      if (result === undefined || "reason" in result) {
        log.warn({ site: name, reason: result?.reason }, "cannot ask the CA when to renew a certificate");
        continue;
      }
      const [{ window, retryAfter }, { obtainedAt }] = [result, issued];
      if (window !== null && (window.start !== issued.window?.start || window.end !== issued.window.end)) {
        const suggestion = { name, obtained_at: obtainedAt, ...window, at: clock.now() };
        await commit(this.#deps, { type: "acme.suggested", ...suggestion }, signal);
      }
      checks.set(name, { obtainedAt, nextAt: nextCheckAt(retryAfter, clock.now()) });
    }
  }
}
