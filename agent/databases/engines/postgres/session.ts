import type { Duplex } from "node:stream";

import type { Client, ClientConfig } from "pg";

import { EngineUnreachable } from "#agent/databases/engines/engine-interface.ts";
import { excludingCpuWait, raceTimeout } from "#agent/lib/timeouts.ts";
import type { Clock } from "#agent/ports/clock.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { ENGINE_RESPONSE_MS_MAX } from "#shared/lib/limits.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";
import type { Settings } from "#shared/databases/engines/postgres/options.ts";

/**
 * A database's owner can change its defaults, and define functions and operators. The superuser's sessions must see
 * neither. They also must not wait for replicas.
 */
const SESSION_SETTINGS: Settings = {
  search_path: "pg_catalog,pg_temp",
  role: "none",
  default_transaction_read_only: "off",
  default_transaction_isolation: "read committed",
  synchronous_commit: "local",
  statement_timeout: "0",
  idle_session_timeout: "0",
  lock_timeout: "2s",
  standard_conforming_strings: "on",
  jit: "off",
};
/** The superuser's statements hold the hashes of passwords, which neither the log nor a monitoring login may see. */
const ADMIN_SETTINGS: Settings = {
  log_statement: "none",
  log_min_error_statement: "panic",
  log_min_duration_statement: "-1",
  log_min_duration_sample: "-1",
  log_transaction_sample_rate: "0",
  track_activities: "off",
  "pg_stat_statements.track": "none",
};

/** SQLSTATE classes of a lost connection, and of a server that starts, stops or is out of resources. */
const UNAVAILABLE = /^(?:08|53300|57P)/;

export const loadClientLibrary = () => import("pg");

export type Target = { readonly user: string; readonly database: string } & (
  | { readonly connect: () => Duplex }
  | Pick<ClientConfig, "host" | "port" | "password" | "ssl">
);

/** The server refuses sessions while it starts or stops. */
export class NotAccepting extends EngineUnreachable {}

/** One SQL session. Rejects with `EngineUnreachable`, and is then closed, or with the server's error. */
export class Session implements Disposable {
  readonly #clock: Clock;
  readonly #client: Client;
  isOpen = true;

  private constructor(clock: Clock, client: Client) {
    this.#clock = clock;
    this.#client = client.on("error", () => this[Symbol.dispose]());
  }

  static async open(clock: Clock, target: Target, settings: Settings = {}): Promise<Session> {
    const { Client } = await loadClientLibrary();
    const isLocal = "connect" in target;
    const options = Object.entries({ ...settings, ...SESSION_SETTINGS, ...(isLocal && ADMIN_SETTINGS) })
      .map(([name, value]) => `-c ${name}=${value.replaceAll(/[\s\\]/g, String.raw`\$&`)}`)
      .join(" ");
    try {
      // The library connects a stream itself, whereas this one is connected through a checked path already.
      const stream = isLocal ? Object.assign(target.connect(), { connect: () => {} }) : undefined;
      const client = new Client({
        ssl: false,
        ...target,
        options,
        application_name: "muster",
        ...(stream && { stream: () => stream }),
      });
      const session = new Session(clock, client);
      await session.#await(client.connect(), ENGINE_RESPONSE_MS_MAX).catch((error: unknown) => {
        session[Symbol.dispose]();
        throw error;
      });
      return session;
    } catch (error) {
      throw errorCode(error) === "ENOENT" ? new NotAccepting("PostgreSQL is not running") : error;
    }
  }

  async query<Row>(
    text: string,
    values: readonly unknown[] = [],
    timeoutMs = ENGINE_RESPONSE_MS_MAX,
  ): Promise<Row[]> {
    return (await this.#await(this.#client.query(text, [...values]), timeoutMs)).rows as Row[];
  }

  /** Runs a query that the session repeats. It is planned only once, which saves most of its CPU time. */
  async queryPrepared<Row>(name: string, text: string, values: readonly unknown[] = []): Promise<Row[]> {
    const result = this.#client.query({ name, text, values: [...values] });
    return (await this.#await(result, ENGINE_RESPONSE_MS_MAX)).rows as Row[];
  }

  quoteName(name: string): string {
    return this.#client.escapeIdentifier(name);
  }

  quoteText(text: string): string {
    return this.#client.escapeLiteral(text);
  }

  [Symbol.dispose](): void {
    if (!this.isOpen) return;
    this.isOpen = false;
    // `end` says goodbye, which keeps the server's log quiet, but would wait for a hung server.
    void this.#client.end().catch(() => {});
    setImmediate(() => this.#client.connection.stream.destroy());
  }

  async #await<T>(work: Promise<T>, timeoutMs: number): Promise<T> {
    try {
      return await raceTimeout(excludingCpuWait(this.#clock), timeoutMs, work, () => {
        throw new Error("it did not respond in time");
      });
    } catch (error) {
      const state = error instanceof Error && "severity" in error ? (errorCode(error) ?? "") : null;
      if (state !== null && !UNAVAILABLE.test(state)) throw error;
      this[Symbol.dispose]();
      const message = `PostgreSQL is unavailable: ${errorMessage(error)}`;
      const isDown =
        state?.startsWith("57P") === true || ["ENOENT", "ECONNREFUSED"].includes(errorCode(error) ?? "");
      throw isDown ? new NotAccepting(message) : new EngineUnreachable(message);
    }
  }
}
