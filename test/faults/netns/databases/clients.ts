import { dirname } from "node:path";

import { createClient, ErrorReply } from "redis";

import { TarantoolProcess } from "#test/integration/engines/tarantool-fixture.ts";
import { APPLICATION } from "#test/support/instances/application-login.ts";
import type { Kind } from "#test/support/database-hosts.ts";

export const RESPONSE_TIMEOUT_MS = 1500;

/**
 * Outcome of a database call. `refused`: definitely not applied. `unknown`: possibly applied. `away`: the
 * connection failed, so nothing was sent.
 */
export type CallResult<T> =
  | { readonly type: "done"; readonly value: T }
  | { readonly type: "refused" | "unknown" | "away"; readonly message: string };

/** An application's connection to one database. Reconnects after a failure. */
export interface DatabaseClient {
  isPrimary(): Promise<CallResult<boolean>>;
  write(key: string, value: string): Promise<CallResult<unknown>>;
  remove(keys: readonly string[]): Promise<CallResult<unknown>>;
  /** Returns the given keys that exist in the database. */
  has(keys: readonly string[]): Promise<CallResult<readonly string[]>>;
  /** Returns all key-value pairs, sorted by key. */
  all(): Promise<CallResult<readonly (readonly [key: string, value: string])[]>>;
  close(): void;
}

/** An application's connection to a replica set's proxy port, which routes to the primary. */
export interface ProxyClient extends Pick<DatabaseClient, "remove"> {
  /** Writes a key and returns the accepting database's directory, whose base name is the database name. */
  write(key: string, value: string): Promise<CallResult<string>>;
}

/** Creates clients for one database engine, each connected through a Unix socket. */
export interface ClientFactory extends AsyncDisposable {
  readonly open: (socket: string) => DatabaseClient;
  readonly openProxy: (socket: string) => ProxyClient;
  /** Creates the schema that writes require. */
  readonly prepare: (primary: DatabaseClient) => Promise<CallResult<unknown>>;
}

export async function createClientFactory(kind: Kind): Promise<ClientFactory> {
  return kind === "redis"
    ? new RedisClientFactory()
    : new TarantoolClientFactory(await TarantoolProcess.startClient());
}

class RedisClientFactory implements ClientFactory {
  open(socket: string): DatabaseClient {
    return new RedisClient(socket);
  }

  openProxy(socket: string): ProxyClient {
    const client = new RedisClient(socket);
    return {
      write: (key, value) => client.writeAndIdentify(key, value),
      remove: (keys) => client.remove(keys),
    };
  }

  async prepare(): Promise<CallResult<unknown>> {
    return { type: "done", value: null };
  }

  async [Symbol.asyncDispose](): Promise<void> {}
}

const clientOf = (path: string) =>
  createClient({
    RESP: 2,
    socket: { path, reconnectStrategy: false },
    username: APPLICATION.name,
    password: APPLICATION.password,
  }).on("error", () => {}); // Pending commands reject with the same error.

class RedisClient implements DatabaseClient {
  readonly #path: string;
  #client: ReturnType<typeof clientOf> | null = null;

  constructor(path: string) {
    this.#path = path;
  }

  isPrimary(): Promise<CallResult<boolean>> {
    return this.#send(["INFO", "replication"], (info) => (info as string).includes("role:master"));
  }

  write(key: string, value: string): Promise<CallResult<unknown>> {
    return this.#send(["SET", key, value]);
  }

  /** Pipelines INFO and SET on one connection to identify the server that accepts the write. */
  writeAndIdentify(key: string, value: string): Promise<CallResult<string>> {
    return this.#withConnection(async (client) => {
      const [info] = await Promise.all([
        client.sendCommand<string>(["INFO", "server"]),
        client.sendCommand(["SET", key, value]),
      ]);
      return dirname(/^config_file:(.*)$/m.exec(info)?.[1]?.trim() ?? "");
    });
  }

  /** Has its own connection, because it runs beside the writer and each would close the other's attempt to connect. */
  remove(keys: readonly string[]): Promise<CallResult<unknown>> {
    const own = new RedisClient(this.#path);
    return own.#send(["DEL", ...keys]).finally(() => own.close());
  }

  has(keys: readonly string[]): Promise<CallResult<readonly string[]>> {
    return this.#send(["MGET", ...keys], (values) =>
      keys.filter((_, at) => (values as readonly unknown[])[at] !== null),
    );
  }

  async all(): Promise<CallResult<readonly (readonly [string, string])[]>> {
    const found: (readonly [string, string])[] = [];
    let cursor = "0";
    do {
      const page = await this.#send(["SCAN", cursor, "COUNT", "1000"]);
      if (page.type !== "done") return page;
      const [next, keys] = page.value as [string, string[]];
      const values =
        keys.length === 0 ? { type: "done" as const, value: [] } : await this.#send(["MGET", ...keys]);
      if (values.type !== "done") return values;
      for (const [at, key] of keys.entries()) found.push([key, (values.value as string[])[at] ?? ""]);
      cursor = next;
    } while (cursor !== "0");
    // SCAN may return a key twice.
    return { type: "done", value: [...new Map(found)].toSorted(byKey) };
  }

  close(): void {
    if (this.#client?.isOpen === true) this.#client.destroy();
    this.#client = null;
  }

  #send<T = unknown>(
    command: readonly string[],
    read: (response: unknown) => T = (response) => response as T,
  ): Promise<CallResult<T>> {
    return this.#withConnection(async (client) => read(await client.sendCommand([...command])));
  }

  async #withConnection<T>(
    action: (client: ReturnType<typeof clientOf>) => Promise<T>,
  ): Promise<CallResult<T>> {
    const wasOpen = this.#client?.isReady === true;
    try {
      if (!wasOpen) {
        this.close();
        this.#client = clientOf(this.#path);
        await withTimeout(this.#client.connect());
      }
    } catch (error) {
      this.close();
      return { type: "away", message: String(error) };
    }
    try {
      const client = this.#client as ReturnType<typeof clientOf>;
      return { type: "done", value: await withTimeout(action(client)) };
    } catch (error) {
      if (error instanceof ErrorReply && !error.message.startsWith("UNKNOWN"))
        return { type: "refused", message: error.message };
      this.close();
      return { type: "unknown", message: String(error) };
    }
  }
}

/** Lua code for a client-only Tarantool process, which caches the database connections. */
const CALL = `
  local id, place, login, timeout, code, values = ...
  local connections = rawget(_G, 'connections') or {}
  rawset(_G, 'connections', connections)
  local connection = connections[id]
  if connection == nil or connection.state ~= 'active' then
    if connection ~= nil then connection:close() end
    connection = require('net.box').connect(place, {
      user = login.name, password = login.password, connect_timeout = timeout, wait_connected = timeout,
    })
    connections[id] = connection
    if connection.state ~= 'active' then
      local message = tostring(connection.error or 'no answer')
      connection:close()
      return {'away', message}
    end
  end
  local ok, result = pcall(connection.eval, connection, code, values, {timeout = timeout})
  if ok then return {'done', result} end
  local errors = box.error
  -- A write that timed out waiting for its quorum is already in the log, so the next primary may confirm it.
  local is_unknown = {
    [errors.TIMEOUT] = true, [errors.NO_CONNECTION] = true, [errors.SYSTEM] = true,
    [errors.SYNC_QUORUM_TIMEOUT] = true, [errors.SYNC_ROLLBACK] = true,
  }
  local is_refusal = type(result) == 'cdata' and result.type ~= 'TimedOut' and not is_unknown[result.code]
  if not is_refusal then connection:close() end
  return {is_refusal and 'refused' or 'unknown', tostring(result)}
`;
const HAS = `
  local found = {}
  for _, key in ipairs(...) do if box.space.kept:get(key) then table.insert(found, key) end end
  return found
`;
/** Reads a page of tuples. Truncates large filler values because the response size is limited. */
const ALL = `
  local found = {}
  for _, tuple in box.space.kept:pairs((...), {iterator = 'GT'}) do
    table.insert(found, {tuple[1], tuple[2]:sub(1, 100)})
    if #found == 2000 then break end
  end
  return found
`;

class TarantoolClientFactory implements ClientFactory {
  readonly #process: TarantoolProcess;
  #opened = 0;

  constructor(process: TarantoolProcess) {
    this.#process = process;
  }

  open(socket: string): DatabaseClient {
    this.#opened += 1;
    return new TarantoolClient(this.#process, this.#opened, `unix/:${socket}`);
  }

  openProxy(): ProxyClient {
    throw new Error("a Tarantool keeps its promises wherever it is asked");
  }

  prepare(primary: DatabaseClient): Promise<CallResult<unknown>> {
    return (primary as TarantoolClient).evaluate(
      `local space = box.schema.space.create('kept', {if_not_exists = true})
      space:create_index('primary', {parts = {1, 'string'}, if_not_exists = true})
      -- What an attempt before this one has made may still wait for replicas, and go again. A write is done after it.
      space:replace({'first', 'first'})`,
    );
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#process[Symbol.asyncDispose]();
  }
}

class TarantoolClient implements DatabaseClient {
  readonly #process: TarantoolProcess;
  readonly #id: number;
  readonly #uri: string;

  constructor(process: TarantoolProcess, id: number, uri: string) {
    this.#process = process;
    this.#id = id;
    this.#uri = uri;
  }

  async isPrimary(): Promise<CallResult<boolean>> {
    return this.evaluate("return not box.info.ro");
  }

  write(key: string, value: string): Promise<CallResult<unknown>> {
    return this.evaluate("box.space.kept:replace({...})", key, value);
  }

  remove(keys: readonly string[]): Promise<CallResult<unknown>> {
    return this.evaluate(
      "box.begin() for _, key in ipairs(...) do box.space.kept:delete(key) end box.commit()",
      keys,
    );
  }

  has(keys: readonly string[]): Promise<CallResult<readonly string[]>> {
    return this.evaluate(HAS, keys);
  }

  async all(): Promise<CallResult<readonly (readonly [string, string])[]>> {
    const found: (readonly [string, string])[] = [];
    for (;;) {
      const page = await this.evaluate<readonly (readonly [string, string])[]>(ALL, found.at(-1)?.[0] ?? "");
      if (page.type !== "done") return page;
      if (page.value.length === 0) return { type: "done", value: found.toSorted(byKey) };
      found.push(...page.value);
    }
  }

  close(): void {}

  async evaluate<T>(code: string, ...values: readonly unknown[]): Promise<CallResult<T>> {
    const timeoutS = RESPONSE_TIMEOUT_MS / 1000;
    const call = [this.#id, this.#uri, APPLICATION, timeoutS, code, values] as const;
    const [type, value] = (await this.#process.evalAsAdmin(CALL, ...call)) as [
      CallResult<T>["type"],
      unknown,
    ];
    return type === "done" ? { type, value: value as T } : { type, message: String(value) };
  }
}

function byKey([one]: readonly [string, string], [other]: readonly [string, string]): number {
  return one < other ? -1 : 1;
}

export async function withTimeout<T>(response: Promise<T>): Promise<T> {
  const over = new AbortController();
  const late = new Promise<never>((_, reject) => {
    const timer = setTimeout(() => reject(new Error("no answer in time")), RESPONSE_TIMEOUT_MS);
    over.signal.addEventListener("abort", () => clearTimeout(timer));
  });
  try {
    return await Promise.race([response, late]);
  } finally {
    over.abort();
  }
}
