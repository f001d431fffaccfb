import { AUDIT_WINDOW_MS, recordEvent, type AuditDeps } from "./record-event.ts";

/** User/address pairs per summary of refused logins. The journal gets all, the registry the most frequent. */
const CALLERS_MAX = 256;

/**
 * Audits the refused logins of one port. Unauthenticated clients can cause them, so entries are rate-limited: the first
 * refusal is recorded immediately, later ones as one summary per window.
 */
export class RefusedLogins implements Disposable {
  readonly #deps: AuditDeps;
  readonly #api: string;
  readonly #stopped = new AbortController();
  readonly #callers = new Map<string, number>();
  #count = 0;
  #isCollecting = false;

  constructor(deps: AuditDeps, { api }: { readonly api: string }) {
    this.#deps = deps;
    this.#api = api;
  }

  /** @param user Pass only an existing user's name: an unknown name may be a password typed in the wrong field. */
  add(source: string, user?: string): void {
    const caller = user === undefined ? source : `${source}/${user}`;
    const before = this.#callers.get(caller) ?? 0;
    if (before > 0 || this.#callers.size < CALLERS_MAX) this.#callers.set(caller, before + 1);
    this.#count += 1;
    if (!this.#isCollecting) this.#flush();
  }

  [Symbol.dispose](): void {
    this.#flush();
    this.#stopped.abort();
  }

  #flush(): void {
    this.#isCollecting = this.#count > 0;
    if (!this.#isCollecting) return;
    const callers = [...this.#callers].toSorted(([, a], [, b]) => b - a).map(([caller]) => `from/${caller}`);
    const via = { api: this.#api, request: "login" };
    recordEvent(this.#deps, {
      action: "login.refused",
      by: "-",
      via,
      objects: [`attempts/${this.#count}`, ...callers],
    });
    this.#callers.clear();
    this.#count = 0;
    void this.#deps.clock.sleep(AUDIT_WINDOW_MS, this.#stopped.signal).then(
      () => this.#flush(),
      () => undefined,
    );
  }
}
