import { PipelineConnection } from "#agent/lib/redis-pipeline-connection.ts";
import type { Reply } from "#shared/databases/discovery/resp-decoder.ts";
import { serverStateOf, type ServerState } from "#shared/databases/proxy/replica-durability.ts";
import type { Server } from "#shared/databases/proxy/control-messages.ts";

/** Keep-alive interval, since Redis may close idle connections. */
const PING_EVERY_MS = 1000;
const CONNECT_MS_MAX = 5000;
const TCP_KEEP_ALIVE_MS = 5000;

interface Events {
  /** Called when the connection has ended, or Redis has refused a keep-alive PING. */
  readonly onError?: (error: unknown) => void;
}

/** The proxy's own connection to a Redis. It never reconnects. */
export class RedisClient {
  /** Resolves once the client is connected and logged in. */
  readonly ready: Promise<unknown>;
  readonly #connection: PipelineConnection;

  constructor({ login, ...endpoint }: Server, { onError }: Events = {}) {
    this.#connection = new PipelineConnection(endpoint, () => socket.setTimeout(0));
    const { socket, closed } = this.#connection;
    socket.setKeepAlive(true, TCP_KEEP_ALIVE_MS).setTimeout(CONNECT_MS_MAX);
    const ping = setTimeout(() => {
      void this.sendCommand(["PING"])
        .catch((error: unknown) => onError?.(error))
        .then(() => this.isOpen && ping.refresh());
    }, PING_EVERY_MS);
    void closed.finally(() => clearTimeout(ping)).then(onError);
    this.ready = login === null ? Promise.resolve() : this.sendCommand(["AUTH", login.name, login.password]);
  }

  get isOpen(): boolean {
    return !this.#connection.socket.destroyed;
  }

  /** Sends the commands as one pipeline. Rejects if Redis replies to any with an error. */
  async sendCommands<T extends readonly Reply[]>(commands: readonly (readonly string[])[]): Promise<T> {
    const replies: readonly Reply[] = await this.#connection.send(commands);
    for (const reply of replies) if (reply instanceof Error) throw reply;
    return replies as T;
  }

  async sendCommand<T extends Reply = Reply>(command: readonly string[]): Promise<T> {
    return (await this.sendCommands<[T]>([command]))[0];
  }

  /** Reads the server's state from INFO, which before Redis 7.0 takes one section at a time. */
  async readState(...sections: readonly ("replication" | "persistence" | "stats")[]): Promise<ServerState> {
    const texts = await this.sendCommands<string[]>(sections.map((section) => ["INFO", section]));
    return serverStateOf(texts.join(""));
  }

  destroy(): void {
    this.#connection.socket.destroy();
  }
}
