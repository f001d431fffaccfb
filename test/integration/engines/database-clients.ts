import { createClient } from "redis";

import type { Login } from "#agent/databases/engines/engine-interface.ts";
import { TarantoolProcess } from "./tarantool-fixture.ts";

/** A test client that accesses databases over the network, as an application would. */
export interface TestClient extends AsyncDisposable {
  /** Writes a key. Rejects if the database refuses the write. */
  write(address: string, key: string, value: string): Promise<void>;
  read(address: string, key: string): Promise<string | null>;
  /** Returns the keys that the database does not have. */
  missing(address: string, keys: readonly string[]): Promise<readonly string[]>;
  /** Runs one long command that blocks all other clients of the database. */
  keepBusy(address: string, seconds: number): Promise<void>;
}

/** Loop iterations used to calibrate a busy loop, because Redis scripts have no clock. */
const CALIBRATION_ITERATIONS = 20_000_000;
const busyLoopScript = (count: number) => `for _ = 1, ${Math.ceil(count)} do end`;

const WRITE = `
  if box.space.kept == nil then
    box.schema.space.create('kept'):create_index('primary', {parts = {1, 'string'}})
  end
  box.space.kept:replace({...})
`;
const READ = "local kept = box.space.kept and box.space.kept:get((...)) return kept and kept[2]";
const MISSING = `
  local missing = {}
  for _, key in ipairs((...)) do
    if not (box.space.kept and box.space.kept:get(key)) then table.insert(missing, key) end
  end
  return missing
`;

export class TarantoolClient implements TestClient {
  readonly #process: TarantoolProcess;
  readonly #login: Login;

  private constructor(process: TarantoolProcess, login: Login) {
    this.#process = process;
    this.#login = login;
  }

  /** @param launcher Command prefix that runs the client on another host; empty for this machine. */
  static async start(login: Login, launcher: readonly string[] = []): Promise<TarantoolClient> {
    return new TarantoolClient(await TarantoolProcess.startClient(launcher), login);
  }

  async write(address: string, key: string, value: string): Promise<void> {
    await this.#process.evalAt(address, this.#login, WRITE, key, value);
  }

  async read(address: string, key: string): Promise<string | null> {
    return (await this.#process.evalAt(address, this.#login, READ, key)) as string | null;
  }

  async missing(address: string, keys: readonly string[]): Promise<readonly string[]> {
    return (await this.#process.evalAt(address, this.#login, MISSING, keys)) as readonly string[];
  }

  async keepBusy(address: string, seconds: number): Promise<void> {
    const clock = `local ends = os.clock() + ${seconds} while os.clock() < ends do end`;
    await this.#process.evalAt(address, this.#login, clock);
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#process[Symbol.asyncDispose]();
  }
}

const clientOf = (address: string, login: Login | null) => {
  const [host = "", port] = address.split(":");
  return createClient({
    RESP: 2,
    socket: { host, port: Number(port), reconnectStrategy: false },
    ...(login === null ? {} : { username: login.name, password: login.password }),
  }).on("error", () => {}); // Ignore client error events: pending commands reject with the same error.
};

export class RedisClient implements TestClient {
  readonly #clients = new Map<string, ReturnType<typeof clientOf>>();
  readonly #login: Login | null;

  /** @param login Null if the databases require no authentication. */
  constructor(login: Login | null) {
    this.#login = login;
  }

  async write(address: string, key: string, value: string): Promise<void> {
    await this.#send(address, ["SET", key, value]);
  }

  async read(address: string, key: string): Promise<string | null> {
    return (await this.#send(address, ["GET", key])) as string | null;
  }

  async missing(address: string, keys: readonly string[]): Promise<readonly string[]> {
    if (keys.length === 0) return [];
    const values = (await this.#send(address, ["MGET", ...keys])) as readonly (string | null)[];
    return keys.filter((_, at) => values[at] === null);
  }

  async keepBusy(address: string, seconds: number): Promise<void> {
    const fromMs = performance.now();
    await this.#send(address, ["EVAL", busyLoopScript(CALIBRATION_ITERATIONS), "0"]);
    const tookS = (performance.now() - fromMs) / 1000;
    await this.#send(address, ["EVAL", busyLoopScript((CALIBRATION_ITERATIONS * seconds) / tookS), "0"]);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const client of this.#clients.values()) if (client.isOpen) client.destroy();
  }

  /** Sends a command, reusing one connection per database because connecting costs more than the commands. */
  async #send(address: string, command: readonly string[]): Promise<unknown> {
    let client = this.#clients.get(address);
    if (client?.isReady !== true) {
      client = clientOf(address, this.#login);
      this.#clients.set(address, client);
      await client.connect();
    }
    return client.sendCommand(command);
  }
}
