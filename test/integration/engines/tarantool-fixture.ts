import { spawn, type ChildProcess } from "node:child_process";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { mkdtemp, readdir, readFile, rm } from "node:fs/promises";
import { totalmem, tmpdir } from "node:os";
import { join } from "node:path";

import type { Login, Peer } from "#agent/databases/engines/engine-interface.ts";
import { consoleChannel, type ControlChannel } from "#agent/databases/engines/tarantool/control-channel.ts";
import { AdminConsole } from "#agent/databases/engines/tarantool/admin-console.ts";
import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import { INIT_FILE, TarantoolEngine } from "#agent/databases/engines/tarantool/driver.ts";
import type { EngineHarness, TestInstance } from "#test/support/suites/database-engines.ts";
import { APPLICATION } from "#test/support/instances/application-login.ts";
import { freePort } from "#test/support/fleet/free-port.ts";
import { freezeIdle } from "#test/support/fleet/freeze-process.ts";

/** Generous timeout for operations that are expected to complete. */
const LONG_MS = 30_000;

/** Lua helper that logs in or evaluates code as a network client, or evaluates code locally. */
const CLIENT = `
  local call, request = ...
  local json = require('json')
  request = json.decode(request)
  local function connected(run)
    local connection = require('net.box').connect(request.address, {user = request.name, password = request.password})
    if connection.state ~= 'active' then
      if call == 'login' then return false end
      error(connection.error)
    end
    local ok, result = pcall(run, connection)
    connection:close()
    if not ok then error(result) end
    return result
  end
  local calls = {
    login = function() return connected(function() return true end) end,
    eval = function() return connected(function(connection) return connection:eval(request.code, request.values) end) end,
    look = function() return loadstring(request.code)(unpack(request.values)) end,
  }
  local result = calls[call]()
  return require('digest').base64_encode(json.encode({result = result == nil and json.NULL or result}), {nowrap = true})
`;

/**
 * In Tarantool 2.6, `net.box` attaches the finalizer of a server's error to a temporary pointer. A garbage collection
 * then frees the error while it is in use, which can crash the client. This Lua leaks such errors instead.
 */
const KEEP_REMOTE_ERRORS = `
  local ffi = require('ffi')
  local gc, pointer = ffi.gc, tostring(ffi.typeof('struct error *'))
  ffi.gc = function(object, finalizer)
    return tostring(ffi.typeof(object)) == pointer and object or gc(object, finalizer)
  end
  return true
`;

const WRITE = `
  if box.space.kept == nil then
    box.schema.space.create('kept'):create_index('primary', {parts = {1, 'string'}})
  end
  box.space.kept:replace({...})
`;
const READ = "local kept = box.space.kept and box.space.kept:get((...)) return kept and kept[2]";

/**
 * Lua for concurrent writers, run in a separate process. Writer N writes 1, 2, 3 and so on to the key "N", with padding
 * that slows down the WAL.
 */
const WRITERS = `
  local address, login, count = ...
  local fiber = require('fiber')
  local ballast = string.rep('x', 200000)
  local acknowledged, done = {}, fiber.channel(count)
  for writer = 1, count do
    fiber.create(function()
      local options = {user = login.name, password = login.password}
      local connection = require('net.box').connect(address, options)
      acknowledged[writer] = 0
      while pcall(function()
        connection.space.kept:replace({tostring(writer), tostring(acknowledged[writer] + 1), ballast})
      end) do
        acknowledged[writer] = acknowledged[writer] + 1
      end
      connection:close()
      done:put(true)
    end)
  end
  for _ = 1, count do done:get() end
  return acknowledged
`;

/** Lua that runs `count` clients, each making `writes` sequential writes, and returns their errors. */
const WRITE_MANY = `
  local address, login, count, writes = ...
  local fiber = require('fiber')
  local wrong, done = setmetatable({}, {__serialize = 'seq'}), fiber.channel(count)
  for client = 1, count do
    fiber.create(function()
      local connection = require('net.box').connect(address, {user = login.name, password = login.password})
      for n = 1, writes do
        local ok, err = pcall(function() connection.space.kept:replace({tostring(client), tostring(n)}) end)
        if not ok then
          table.insert(wrong, tostring(err))
          break
        end
      end
      connection:close()
      done:put(true)
    end)
  end
  for _ = 1, count do done:get() end
  return wrong
`;

/** The least that an operator's own start script must do. */
export const CUSTOM_START =
  "require('console').listen('unix/:./admin.sock') require('fiber').sleep(math.huge)";

/** An initially unconfigured Tarantool process in a temporary directory. */
export class TarantoolProcess {
  readonly directory: string;
  /** The arguments of `tarantool` at its next start. */
  script: readonly string[] = [INIT_FILE];
  readonly #launcher: readonly string[];
  readonly #initLua: string | null;
  #child: ChildProcess | null = null;

  /**
   * @param launcher Command prefix that runs Tarantool on another host; empty for this machine.
   * @param initLua Lua to run at startup, before any other request.
   */
  constructor(directory: string, launcher: readonly string[] = [], initLua: string | null = null) {
    this.directory = directory;
    this.#launcher = launcher;
    this.#initLua = initLua;
  }

  static async start(
    launcher: readonly string[] = [],
    initLua: string | null = null,
  ): Promise<TarantoolProcess> {
    const directory = await mkdtemp(join(tmpdir(), "muster-tarantool-"));
    const process = new TarantoolProcess(directory, launcher, initLua);
    await process.run();
    return process;
  }

  /** Starts a process that only acts as a network client of databases. */
  static startClient(launcher: readonly string[] = []): Promise<TarantoolProcess> {
    return TarantoolProcess.start(launcher, KEEP_REMOTE_ERRORS);
  }

  get adminSocket(): string {
    return join(this.directory, "admin.sock");
  }

  get isRunning(): boolean {
    return this.#child !== null && this.#child.exitCode === null && this.#child.signalCode === null;
  }

  async run(): Promise<void> {
    const [program = "", ...args] = [...this.#launcher, "tarantool", ...this.script];
    this.#child = spawn(program, args, { cwd: this.directory, stdio: ["ignore", "ignore", "pipe"] });
    let stderrTail = "";
    this.#child.stderr?.on(
      "data",
      (bytes: Buffer) => (stderrTail = `${stderrTail}${String(bytes)}`.slice(-3000)),
    );
    this.#child.once("exit", (code, signal) => {
      if (code !== 0 && signal !== "SIGKILL")
        process.stderr.write(`a Tarantool has ended (${code ?? signal}):\n${stderrTail}`);
    });
    await once(this.#child, "spawn");
    const deadlineMs = performance.now() + LONG_MS;
    const isReady = () =>
      this.evalAsAdmin(this.#initLua ?? "return true").catch(() => performance.now() > deadlineMs);
    while (!(await isReady())) await new Promise((resolve) => setTimeout(resolve, 20));
  }

  signal(signal: NodeJS.Signals): void {
    this.#child?.kill(signal);
  }

  /** Pauses an idle Tarantool and its children, simulating a frozen host. Returns a function to resume them. */
  async freezeIdle(): Promise<() => void> {
    const pid = this.#child?.pid ?? 0;
    const childPids = (await readFile(`/proc/${pid}/task/${pid}/children`, "utf8"))
      .trim()
      .split(" ")
      .map(Number);
    for (const one of childPids) process.kill(one, "SIGSTOP");
    await freezeIdle(pid);
    return () => {
      // The children go first, because a running Tarantool reaps those that have exited.
      for (const one of [...childPids, pid]) process.kill(one, "SIGCONT");
    };
  }

  async kill(): Promise<void> {
    if (!this.isRunning) return;
    const ended = once(this.#child as ChildProcess, "exit");
    this.signal("SIGKILL");
    await ended;
  }

  /** Evaluates Lua inside this database as its administrator. */
  evalAsAdmin(code: string, ...values: readonly unknown[]): Promise<unknown> {
    return this.#call("look", { code, values });
  }

  /** Evaluates Lua on the database at `address`, as a network client with the given login. */
  evalAt(address: string, login: Login, code: string, ...values: readonly unknown[]): Promise<unknown> {
    return this.#call("eval", { ...login, address, code, values });
  }

  async logsIn(address: string, login: Login): Promise<boolean> {
    return (await this.#call("login", { ...login, address })) === true;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.kill();
    await rm(this.directory, { recursive: true });
  }

  async #call(call: string, request: object): Promise<unknown> {
    const { result } = (await new AdminConsole(new SystemClock(), this.adminSocket).run(
      CLIENT,
      [call, request],
      LONG_MS,
    )) as {
      result: unknown;
    };
    return result;
  }
}

/** A database with its driver, and a client for it. */
export class TestTarantool implements TestInstance {
  readonly self: Peer;
  readonly process: TarantoolProcess;
  readonly #client: TarantoolProcess;
  engine: TarantoolEngine;

  constructor(self: Peer, process: TarantoolProcess, client: TarantoolProcess) {
    this.self = self;
    this.process = process;
    this.#client = client;
    this.engine = this.#open();
  }

  async write(key: string, value: string): Promise<void> {
    await this.#client.evalAt(this.self.address, APPLICATION, WRITE, key, value);
  }

  async read(key: string): Promise<string | null> {
    return (await this.process.evalAsAdmin(READ, key)) as string | null;
  }

  async option(name: string): Promise<string> {
    return String(await this.process.evalAsAdmin("return box.cfg[...]", name));
  }

  canLogIn(login: Login): Promise<boolean> {
    return this.#client.logsIn(this.self.address, login);
  }

  async reopen(): Promise<void> {
    await this.engine[Symbol.asyncDispose]();
    this.engine = this.#open();
  }

  kill(): Promise<void> {
    return this.process.kill();
  }

  async restart(): Promise<void> {
    await this.process.kill();
    await this.process.run();
  }

  async freeze(): Promise<void> {
    this.process.signal("SIGSTOP");
  }

  /** Restarts the database with an empty data directory. */
  async loseData(): Promise<void> {
    await this.process.kill();
    for (const name of await readdir(this.process.directory)) await rm(join(this.process.directory, name));
    await this.process.run();
  }

  /** Runs concurrent writers until each is rejected. Returns each writer's count of acknowledged writes. */
  writeUntilRefused(writers: number): Promise<readonly number[]> {
    return this.#client.evalAsAdmin(WRITERS, this.self.address, APPLICATION, writers) as Promise<
      readonly number[]
    >;
  }

  writeMany({ clients, writes }: { readonly clients: number; readonly writes: number }): Promise<unknown> {
    return this.#client.evalAsAdmin(WRITE_MANY, this.self.address, APPLICATION, clients, writes);
  }

  /** Opens a client connection on which `send` starts a write and `outcome` waits for its result. */
  async openDeferredWriter(): Promise<{
    readonly send: () => Promise<void>;
    readonly outcome: () => Promise<unknown>;
    readonly isConnected: () => Promise<unknown>;
    /** Calls a stored function over the connection and returns its result. */
    readonly call: (name: string) => Promise<unknown>;
  }> {
    const open = `
      local address, login = ...
      late = require('net.box').connect(address, {user = login.name, password = login.password})
      return late:ping()`;
    await this.#client.evalAsAdmin(open, this.self.address, APPLICATION);
    return {
      send: async () => {
        await this.#client.evalAsAdmin("answer = late.space.kept:replace({'late', 'x'}, {is_async = true})");
      },
      isConnected: () => this.#client.evalAsAdmin("return late:is_connected()"),
      call: (name) => this.#client.evalAsAdmin("return late:call(...)", name),
      outcome: () =>
        this.#client.evalAsAdmin(
          "local done, err = answer:wait_result(20) return done and 'done' or tostring(err)",
        ),
    };
  }

  /** Returns an independent driver for the same database, simulating a second agent. */
  openSecondDriver(overrides: Partial<ControlChannel> = {}): TarantoolEngine {
    return this.#open(overrides);
  }

  #open(overrides: Partial<ControlChannel> = {}): TarantoolEngine {
    const channel = consoleChannel(new SystemClock(), { adminSocket: this.process.adminSocket });
    const { uuid, address } = this.self;
    return new TarantoolEngine(
      { ...channel, ...overrides },
      {
        uuid,
        listen: address,
        hostMemoryBytes: totalmem(),
        isSupervised: true,
      },
    );
  }
}

export class TarantoolHarness implements EngineHarness {
  readonly changeable = { name: "readahead", value: 32_640 };
  readonly refused = { name: "checkpoint_count", value: 0 };
  readonly #client: TarantoolProcess;
  readonly #stack = new AsyncDisposableStack();

  readonly #initLua: string | null;

  private constructor(client: TarantoolProcess, initLua: string | null) {
    this.#client = this.#stack.use(client);
    this.#initLua = initLua;
  }

  /** @param initLua Lua that each database runs at startup, before any other request. */
  static async make(initLua: string | null = null): Promise<TarantoolHarness> {
    return new TarantoolHarness(await TarantoolProcess.startClient(), initLua);
  }

  async start(): Promise<TestTarantool> {
    const process = this.#stack.use(await TarantoolProcess.start([], this.#initLua));
    const self = { uuid: randomUUID(), address: `127.0.0.1:${await freePort()}` };
    return new TestTarantool(self, process, this.#client);
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#stack.disposeAsync();
  }
}
