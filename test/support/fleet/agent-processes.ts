import { spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { copyFile, mkdir, mkdtemp, readdir, readlink, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";

import { applyNetwork } from "#agent/privileged/network/apply.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";
import { freePorts } from "#test/support/fleet/free-port.ts";
import { call, type ApiResponse, type CallOptions } from "#test/support/clients/http-client.ts";
import { LoopbackSubnet } from "#test/support/fleet/loopback-subnet.ts";

/** Default entry point of test agents: the bundle if the test setup built one (bundle-setup.ts), else the sources. */
export const MAIN =
  process.env["MUSTER_TEST_MAIN"] ?? new URL("../../../agent/main.ts", import.meta.url).pathname;

/** The `muster` CLI that belongs to `MAIN`. */
export const MUSTER = join(dirname(MAIN), "muster.js");

/** File with this machine's cached hardware facts. Collecting them takes a third of an agent's startup. */
const HARDWARE_CACHE = process.env["MUSTER_TEST_HARDWARE"];

export const ADMIN = { username: "admin@example.com", password: "correct horse battery" } as const;
export const AUTH = `${ADMIN.username}:${ADMIN.password}`;

/** The environment without the tests' own `MUSTER_` variables, which an agent would reject as unknown. */
const inherited = Object.fromEntries(
  Object.entries(process.env).filter(([name]) => !name.startsWith("MUSTER_")),
);

/** Environment that lets repeatedly started processes reuse Node's compile cache, as under systemd. */
export const COMPILE_CACHE_ENV = { NODE_COMPILE_CACHE: process.env["MUSTER_TEST_COMPILED"] };

/** Returns environment variables that set an agent's clock `aheadMs` ahead. SIGUSR2 advances it by a minute. */
export function skewedClockEnv(aheadMs = 0): Record<string, string> {
  const { href } = new URL("skewed-clock.ts", import.meta.url);
  return { NODE_OPTIONS: `--import=${href}`, CLOCK_AHEAD_MS: String(aheadMs) };
}

/** Output chunks retained per agent: enough for a whole test, or the end of a long benchmark. */
const OUTPUT_CHUNKS_MAX = 20_000;

/** Timeout after which a wait fails the test. Generous, to allow for a loaded machine. */
const WAIT_MS = 60_000;

/** Returns the polling interval, which grows over time because polling takes CPU from the agents. */
const pauseMsAfter = (waitedMs: number): number => Math.min(20 + waitedMs / 8, 250);

/** A real agent with its own process, data directory and address. */
export class AgentProcess {
  readonly name: string;
  /** The listen address. A change takes effect at the next start. */
  address: string;
  readonly dir: string;
  readonly apiPort: number;
  readonly meshPort: number;
  /** Environment variables added to those inherited from the test. */
  readonly env: Record<string, string>;
  /**
   * Command prefix that launches the agent on a network the test cannot reach. If set, requests use the agent's Unix
   * socket.
   */
  readonly #launcher: readonly string[] | null;
  /** The agent's entry point. A change takes effect at the next start. */
  main: string;
  /** A settings file that the test maintains, instead of an empty one. */
  settingsFile: string | null = null;
  #child: ChildProcess | null = null;
  /** Resolves when the process has exited and all its output has been read. */
  #closed: Promise<unknown> = Promise.resolve();
  readonly #output: string[] = [];
  readonly #lineListeners = new Set<(line: string) => void>();

  constructor(options: {
    name: string;
    address: string;
    dir: string;
    apiPort: number;
    meshPort: number;
    env?: Record<string, string>;
    launcher?: readonly string[];
    main?: string;
  }) {
    this.name = options.name;
    this.address = options.address;
    this.dir = options.dir;
    this.apiPort = options.apiPort;
    this.meshPort = options.meshPort;
    this.env = options.env ?? {};
    this.#launcher = options.launcher ?? null;
    this.main = options.main ?? MAIN;
  }

  get url(): string {
    return `https://${this.address}:${this.apiPort}`;
  }

  /** The plain-HTTP listener, for load generators. */
  get plainUrl(): string {
    return `http://${this.address}:${this.apiPort + 1}`;
  }

  get socketPath(): string {
    return join(this.dir, "muster.sock");
  }

  get pid(): number {
    const pid = this.#child?.pid;
    if (pid === undefined) throw new Error(`${this.name} does not run`);
    return pid;
  }

  get running(): boolean {
    return this.#child !== null && this.#child.exitCode === null && this.#child.signalCode === null;
  }

  /** Exit code of the last run. Null while the agent is running or if a signal killed it. */
  get exitCode(): number | null {
    return this.#child?.exitCode ?? null;
  }

  /** The agent's output across all restarts. A log line can lag the API response, so wait with `untilLogged`. */
  get output(): string {
    return this.#output.join("");
  }

  /** Calls the listener for each new line of output. */
  onLine(listener: (line: string) => void): Disposable {
    this.#lineListeners.add(listener);
    return { [Symbol.dispose]: () => this.#lineListeners.delete(listener) };
  }

  /** Starts the process and waits until its API responds. */
  async start(): Promise<void> {
    await this.launch();
    await this.until("its API answers", async () => {
      if (!this.running) {
        await this.#closed;
        throw new Error(`${this.name} ended at start:\n${this.output.slice(-4000)}`);
      }
      return (await this.get("/muster/v1/health/live")).status === 200;
    });
  }

  /** Starts the process without waiting for its API. */
  async launch(): Promise<void> {
    const flags = [
      ["--config", "/dev/null"],
      ["--data-dir", this.dir],
      ["--name", this.name],
      ["--api-listen", this.url],
      ["--api-listen", this.plainUrl],
      ["--api-listen", `unix:${this.socketPath}`],
      ["--mesh-listen", `${this.address}:${this.meshPort}`],
    ].flat();
    const config = join(this.dir, "muster.json");
    await mkdir(this.dir, { recursive: true });
    // A multicast beacon would reach the local network. Tests of discovery set MUSTER_MESH_BEACON.
    await writeFile(config, JSON.stringify({ mesh_beacon: "off" }));
    if (HARDWARE_CACHE !== undefined && this.main === MAIN && this.#child === null)
      await copyFile(HARDWARE_CACHE, join(this.dir, "hardware.json"));
    flags[1] = this.settingsFile ?? config;
    const [program, ...args] = [...(this.#launcher ?? []), process.execPath, this.main, ...flags] as [string];
    const child = spawn(program, args, {
      env: { ...inherited, ...COMPILE_CACHE_ENV, ...this.env },
      stdio: ["ignore", "pipe", "pipe"],
    });
    this.#child = child;
    const keep = (text: string): void => {
      this.#output.push(text);
      if (this.#output.length > OUTPUT_CHUNKS_MAX) this.#output.splice(0, OUTPUT_CHUNKS_MAX / 2);
    };
    child.stdout.setEncoding("utf8").on("data", keep);
    let unfinished = "";
    child.stdout.on("data", (text: string) => {
      // Splitting the output of a busy agent would take CPU time from a benchmark.
      const end = text.lastIndexOf("\n") + 1;
      if (end > 0 && this.#lineListeners.size > 0) {
        for (const line of (unfinished + text.slice(0, end - 1)).split("\n"))
          for (const listener of this.#lineListeners) listener(line);
      }
      unfinished = end > 0 ? text.slice(end) : unfinished + text;
    });
    child.stderr.setEncoding("utf8").on("data", keep);
    this.#closed = once(child, "close");
  }

  /** Sends a signal and waits for the exit. Returns the exit code, or null if the signal killed the process. */
  async stop(signal: NodeJS.Signals = "SIGTERM"): Promise<number | null> {
    const child = this.#child;
    if (child === null || !this.running) return null;
    const ended = once(child, "exit");
    child.kill(signal);
    const [code] = (await ended) as [number | null];
    return code;
  }

  signal(signal: NodeJS.Signals): void {
    this.#child?.kill(signal);
  }

  call(path: string, options: CallOptions = {}): Promise<ApiResponse> {
    if (this.#launcher === null) return call(`${this.url}${path}`, options);
    return call(`http://localhost${path}`, { ...options, socketPath: this.socketPath });
  }

  get(path: string): Promise<ApiResponse> {
    return this.call(path, { auth: AUTH });
  }

  post(path: string, body: unknown, headers: Record<string, string> = {}): Promise<ApiResponse> {
    return this.call(path, { method: "POST", body, auth: AUTH, headers });
  }

  /** Polls until the check holds. A refused connection counts as "not yet". */
  async until(what: string, check: () => Promise<boolean>): Promise<void> {
    const sinceMs = Date.now();
    let last: unknown = null;
    while (Date.now() < sinceMs + WAIT_MS) {
      try {
        if (await check()) return;
      } catch (error) {
        if (!(error instanceof Error && "code" in error) && !String(error).includes("no answer")) throw error;
        last = error;
      }
      await new Promise((resolve) => setTimeout(resolve, pauseMsAfter(Date.now() - sinceMs)));
    }
    throw new Error(
      `${this.name}: ${what}: not within ${WAIT_MS} ms (${String(last)})\n${this.output.slice(-6000)}`,
    );
  }

  untilLogged(text: string): Promise<void> {
    return this.until(`says ${text}`, async () => this.output.includes(text));
  }

  async bootstrapState(): Promise<string> {
    const response = await this.get("/v1/bootstrap");
    return String(response.json?.bootstrap_status?.state);
  }

  async untilState(state: string): Promise<ApiResponse> {
    await this.until(`bootstrap state ${state}`, async () => {
      const now = await this.bootstrapState();
      if (now === "error" && state !== "error") {
        throw new Error(`${this.name}: bootstrap failed: ${(await this.get("/v1/bootstrap")).text}`);
      }
      return now === state;
    });
    return this.get("/v1/bootstrap");
  }

  create(name = "test.cluster"): Promise<ApiResponse> {
    return this.call("/v1/bootstrap/create_cluster", {
      method: "POST",
      body: { action: "create_cluster", cluster: { nodes: [], name }, credentials: ADMIN },
    });
  }

  join(
    sponsors: readonly AgentProcess[],
    credentials: { username: string; password: string } = ADMIN,
  ): Promise<ApiResponse> {
    return this.call("/v1/bootstrap/join_cluster", {
      method: "POST",
      body: {
        action: "join_cluster",
        cluster: { nodes: sponsors.map(({ address, apiPort }) => `${address}:${apiPort}`) },
        credentials,
      },
    });
  }
}

interface FleetOptions {
  /** The agents' entry point. Defaults to `MAIN`. */
  readonly main?: string;
  readonly env?: Readonly<Record<string, string>>;
  /** Command prefix that launches the agents on a network the test cannot reach. */
  readonly launcher?: readonly string[];
  /** The first of each agent's three ports. Defaults to a free one. */
  readonly apiPort?: number;
}

/** Lies outside the ranges that `freePorts` and the agents allocate. */
const FIXED_API_PORT = 14_990;

/** Waits until the job named in a response has succeeded. */
export async function untilJobSucceeds(
  agent: AgentProcess,
  response: ApiResponse,
  status = 202,
): Promise<void> {
  expectStatus(response, status);
  await agent.until("the job has ended", async () => {
    const { json } = await agent.get(`/muster/v1/jobs/${response.json.job}`);
    if (json.status === "error") throw new Error(JSON.stringify(json));
    return json.status === "success";
  });
}

/** A group of agents with their own directory and addresses. Disposal kills them and deletes their data. */
export class TestFleet implements AsyncDisposable {
  /** All fleets of this process, including disposed ones. */
  static readonly created: TestFleet[] = [];
  readonly agents: AgentProcess[] = [];
  readonly root: string;
  /** The fleet's address range. The nth agent gets the nth address. */
  readonly net: LoopbackSubnet;
  readonly #options: FleetOptions;
  #next = 1;

  private constructor(root: string, net: LoopbackSubnet, options: FleetOptions) {
    this.root = root;
    this.net = net;
    this.#options = options;
    TestFleet.created.push(this);
  }

  static async create(options: FleetOptions = {}): Promise<TestFleet> {
    return new TestFleet(
      await mkdtemp(join(tmpdir(), "muster-e2e-")),
      await LoopbackSubnet.reserve(),
      options,
    );
  }

  /** Creates a fleet whose directory and addresses are the same in every run, for data that names them. */
  static async createFixed(number: number, options: FleetOptions = {}): Promise<TestFleet> {
    const net = await LoopbackSubnet.reserveFixed(number);
    const root = `/tmp/muster-fixed-${number}`;
    await rm(root, { recursive: true, force: true });
    await mkdir(root, { mode: 0o700 });
    return new TestFleet(root, net, { ...options, apiPort: FIXED_API_PORT });
  }

  async add(env: Record<string, string> = {}): Promise<AgentProcess> {
    const number = this.#next;
    this.#next += 1;
    const address = this.net.address(number);
    const port = this.#options.apiPort ?? (await freePorts(address, 3));
    const agent = new AgentProcess({
      ...this.#options,
      name: `host-${number}`,
      address,
      dir: join(this.root, `host-${number}`),
      apiPort: port,
      meshPort: port + 2,
      env: { ...this.#options.env, ...env },
    });
    this.agents.push(agent);
    return agent;
  }

  /** Starts `size` agents and forms a cluster through the public API. Returns once all are voters or learners. */
  async startCluster(size: number): Promise<AgentProcess[]> {
    const agents = await Promise.all(Array.from({ length: size }, () => this.add()));
    await Promise.all(agents.map((agent) => agent.start()));
    await formCluster(agents);
    return agents;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.agents.map((agent) => agent.stop("SIGKILL")));
    await Promise.all(this.agents.map(({ dir }) => removeNetworkOf(dir)));
    await killProcessesUnder(this.root);
    this.net[Symbol.dispose]();
    await rm(this.root, { recursive: true, force: true });
  }
}

/** The rules of an agent that runs as root would otherwise stay on this machine. */
async function removeNetworkOf(dataDir: string): Promise<void> {
  const start = () => Promise.reject(new Error("the test has killed the reconciler"));
  await applyNetwork(null, { directory: join(dataDir, "network"), tag: "", start }).catch(() => {});
}

/** Returns the processes whose working directory is under `root`, such as an agent's databases. */
export async function processesUnder(root: string): Promise<number[]> {
  const pids = (await readdir("/proc")).filter((name) => /^\d+$/.test(name)).map(Number);
  const directories = await Promise.all(pids.map((pid) => readlink(`/proc/${pid}/cwd`).catch(() => "")));
  return pids.filter((_, at) => directories[at]?.startsWith(`${root}/`));
}

export async function killProcessesUnder(root: string): Promise<void> {
  for (const pid of await processesUnder(root)) {
    try {
      process.kill(pid, "SIGKILL");
    } catch (error) {
      // ESRCH means that the process has already exited.
      if (errorCode(error) !== "ESRCH") throw error;
    }
  }
}

/** Forms a cluster of running agents through the public API. Returns once all are voters or learners. */
export async function formCluster(agents: readonly AgentProcess[]): Promise<void> {
  const [first, ...others] = agents as [AgentProcess, ...AgentProcess[]];
  expectStatus(await first.create(), 200);
  await first.untilState("completed");
  for (const agent of others) expectStatus(await agent.join([first]), 200);
  await Promise.all(others.map((agent) => agent.untilState("completed")));
  const voters = agents.length >= 5 ? 5 : agents.length >= 3 ? 3 : 1;
  await untilVoters(agents, voters);
}

/** Waits until every agent serves its cluster-issued certificate and has saved it with the CA's. */
export async function untilCertified(agents: readonly AgentProcess[]): Promise<void> {
  for (const agent of agents)
    await agent.until("it has its certificate", async () =>
      agent.output.includes("api certificate replaced"),
    );
}

/** Waits until every agent sees a leader and the given number of voters. */
export async function untilVoters(agents: readonly AgentProcess[], voters: number): Promise<void> {
  for (const agent of agents) {
    await agent.until(`sees ${voters} voters and a leader`, async () => {
      const { json } = await agent.get("/muster/v1/members");
      const members = (json?.members ?? []) as { role: string }[];
      const voting = members.filter(({ role }) => role === "leader" || role === "voter");
      return voting.length === voters && members.some(({ role }) => role === "leader");
    });
  }
}

/** Returns the current leader as seen by `observer`. */
export async function leaderOf(agents: readonly AgentProcess[], observer = agents[0]): Promise<AgentProcess> {
  let leader: AgentProcess | undefined;
  if (observer === undefined) throw new Error("nobody to ask");
  await observer.until("a leader is known", async () => {
    const { json } = await observer.get("/muster/v1/members");
    const name = (json?.members as { role: string; name: string }[] | undefined)?.find(
      (m) => m.role === "leader",
    )?.name;
    leader = agents.find((agent) => agent.name === name && agent.running);
    return leader !== undefined;
  });
  return leader as AgentProcess;
}

function expectStatus(response: ApiResponse, status: number): void {
  if (response.status !== status)
    throw new Error(`expected ${status}, got ${response.status}: ${response.text}`);
}
