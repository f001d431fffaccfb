import { once } from "node:events";

import type { Client, ClientConfig, Connection } from "pg";

import { loadClientLibrary } from "#agent/databases/engines/postgres/session.ts";
import { ENGINE_CALL_MS } from "#shared/lib/limits.ts";

/** The database's own defaults must not cut a long import short. The server ends one whose agent is gone. */
const OPTIONS = [
  "statement_timeout=0",
  "lock_timeout=0",
  "idle_in_transaction_session_timeout=0",
  "idle_session_timeout=0",
  "client_min_messages=warning",
  "client_connection_check_interval=1s",
];

/** A `COPY` that has begun. The server can end it early, with an error. */
interface Copy {
  readonly done: Promise<void>;
  hasEnded: boolean;
}

const ignore = (): void => {};

/** Sends bytes in one message of PostgreSQL's protocol. The library would convert text to UTF-8. */
function send({ stream }: Connection, type: "Q" | "d" | "c" | "f", bytes: string): boolean {
  const message = Buffer.allocUnsafe(5 + bytes.length);
  message.write(type);
  message.writeInt32BE(4 + bytes.length, 1);
  message.write(bytes, 5, "latin1");
  return stream.write(message);
}

/**
 * The session that runs a dump's statements. Its texts have one character for each byte, in the encoding that the dump
 * has set. The signal is the deadline of all calls.
 */
export class LoadSession implements Disposable {
  /** The SQLSTATEs of the warnings since the caller has cleared them. */
  readonly warnings = new Set<string | undefined>();
  readonly #client: Client;
  readonly #signal: AbortSignal;
  #announced = "";
  #copy: Copy | null = null;
  readonly #close = (): void => void this.#client.connection.stream.destroy();

  private constructor(client: Client, signal: AbortSignal) {
    this.#client = client.on("error", ignore).on("notice", ({ code }) => this.warnings.add(code));
    this.#signal = signal;
    signal.addEventListener("abort", this.#close);
  }

  static async open(target: ClientConfig, signal: AbortSignal): Promise<LoadSession> {
    const { Client } = await loadClientLibrary();
    signal.throwIfAborted();
    const client = new Client({
      ...target,
      options: OPTIONS.map((one) => `-c ${one}`).join(" "),
      application_name: "muster import",
      connectionTimeoutMillis: ENGINE_CALL_MS,
      keepAlive: true,
    });
    const session = new LoadSession(client, signal);
    await client.connect().catch((error: unknown) => {
      session[Symbol.dispose]();
      throw error;
    });
    return session;
  }

  /** Runs one of muster's own statements. */
  async query<Row>(text: string): Promise<Row[]> {
    return (await this.#client.query(text)).rows as Row[];
  }

  /** Runs a statement, and discards its rows. */
  run(statement: string): Promise<void> {
    return this.#submit(statement, (connection) => send(connection, "f", "the dump has no rows for it\0"));
  }

  /** Runs a statement that ends in a semicolon. Returns its error or null, and leaves the transaction usable. */
  async attempt(statement: string): Promise<Error | null> {
    await this.run("SAVEPOINT attempt");
    try {
      await this.run(`${statement} RELEASE attempt`);
      return null;
    } catch (error) {
      await this.run("ROLLBACK TO attempt; RELEASE attempt");
      return error as Error;
    }
  }

  /** The `COPY` runs only if rows follow. A dump lists extensions' empty tables too, which the login cannot write. */
  announceRows(statement: string): void {
    [this.#announced, this.#copy] = [statement, null];
  }

  async sendRows(rows: string): Promise<void> {
    const { done, hasEnded } = (this.#copy ??= await this.#beginCopy());
    if (hasEnded) return done;
    const { connection } = this.#client;
    if (!send(connection, "d", rows)) await Promise.race([once(connection.stream, "drain"), done]);
  }

  async endRows(): Promise<void> {
    if (this.#copy?.hasEnded === false) send(this.#client.connection, "c", "");
    await this.#copy?.done;
  }

  [Symbol.dispose](): void {
    this.#signal.removeEventListener("abort", this.#close);
    void this.#client.end().catch(ignore);
    setImmediate(this.#close);
  }

  async #beginCopy(): Promise<Copy> {
    const begun = Promise.withResolvers<void>();
    const copy = { done: this.#submit(this.#announced, () => begun.resolve()), hasEnded: false };
    const end = (): void => void (copy.hasEnded = true);
    copy.done.then(end, end);
    await Promise.race([begun.promise, copy.done]);
    return copy;
  }

  /** The handlers are those of the library's interface for custom queries. */
  #submit(statement: string, handleCopyInResponse: (connection: Connection) => void): Promise<void> {
    return new Promise((resolve, reject) => {
      this.#client.query({
        submit: (connection: Connection) => void send(connection, "Q", `${statement}\0`),
        handleCopyInResponse,
        handleError: reject,
        handleReadyForQuery: () => resolve(),
        handleRowDescription: ignore,
        handleDataRow: ignore,
        handleCopyData: ignore,
        handleCommandComplete: ignore,
        handleEmptyQuery: ignore,
      });
    });
  }
}
