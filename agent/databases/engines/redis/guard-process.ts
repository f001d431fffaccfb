import { spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { connect, type Socket } from "node:net";
import { Duplex } from "node:stream";
import { fileURLToPath } from "node:url";

import type { Target } from "./watchdog-messages.ts";
import { identify, type ProcessIdentity } from "#agent/host/supervision/process-identity.ts";
import { childEnvironment } from "#agent/lib/child-environment.ts";
import { PipelineConnection } from "#agent/lib/redis-pipeline-connection.ts";
import type { Command } from "./fence-commands.ts";

const SCRIPT = fileURLToPath(new URL("./lease-guard.pl", import.meta.url));
export const DISMISS = "SIGUSR1";
/** The guard lets the watchdog go first, and still fences before the next primary may start. */
const LATE_MS = 200;

/** The host cannot run a guard at present. */
export class GuardUnavailable extends Error {}

/** One run of lease-guard.pl, with its connection to Redis. */
export class GuardProcess {
  /** The watchdog logs in on this. */
  readonly connection: PipelineConnection;
  identity: ProcessIdentity | null = null;
  /** Whether the kernel will stop Redis if the guard is killed. */
  isArmed = false;
  readonly #socket: Socket;
  readonly #arguments: readonly string[];
  readonly #ended = Promise.withResolvers<never>();
  #child: ChildProcess | null = null;
  #untilMs = 0;
  #isDismissed = false;
  /** Set once the TLS records go to the guard instead of to Redis. */
  #records: Buffer[] | null = null;

  /** @param group The process group that the kernel stops, or 0. */
  constructor(target: Target, group: number) {
    this.#arguments = [String(group), ...(group > 0 && target.signalPipes ? [target.signalPipes] : [])];
    this.#ended.promise.catch(() => {});
    const socket = target.tls ? connect(target.port, target.host).setNoDelay() : null;
    this.connection = new PipelineConnection({ ...target, ...(socket && { transport: this.#tap(socket) }) });
    this.#socket = socket ?? this.connection.socket;
  }

  /** Rejects once the guard has exited or is dismissed. */
  get ended(): Promise<never> {
    return this.#ended.promise;
  }

  /** Resolves once the guard is armed, which needs no reply from Redis. */
  async start(onKilled: () => void): Promise<void> {
    await once(this.#socket, "connect");
    if (this.#isDismissed) return;
    const child = (this.#child = spawn("perl", [SCRIPT, ...this.#arguments], {
      cwd: "/",
      env: childEnvironment("tool"),
      stdio: ["pipe", "pipe", "inherit", this.#socket],
    }));
    // Node stops reading a socket that it has passed to a child.
    this.#socket.resume();
    child.stdin?.on("error", () => {});
    child.on("error", ({ message }) => this.#ended.reject(new GuardUnavailable(message)));
    child.on("exit", (code, signal) => {
      const mayHaveSignaled = this.isArmed || signal !== null;
      this.isArmed = false;
      if (!mayHaveSignaled) return this.#ended.reject(new GuardUnavailable(`exit code ${code}`));
      this.#ended.reject(new Error("the lease guard was killed"));
      // Only a dismissal ends it with 0. A guard can be killed before it has obeyed one.
      if (!this.#isDismissed || code !== 0) onKilled();
    });
    this.identity = child.pid === undefined ? null : identify(child.pid);
    this.renew(this.#untilMs);
    await Promise.race([new Promise((resolve) => child.stdout?.once("data", resolve)), this.ended]);
    this.isArmed = true;
  }

  renew(untilMs: number): void {
    this.#untilMs = untilMs;
    this.#child?.stdin?.write(`until ${Math.floor(untilMs + LATE_MS)}\n`);
  }

  /** Gives the guard its fence. The watchdog can send nothing on the connection afterwards. */
  async handOver(fence: readonly Command[]): Promise<void> {
    const { socket } = this.connection;
    let bytes = Buffer.from(this.connection.encode([...fence, CLOSE_ALL]));
    if (socket !== this.#socket) {
      const records: Buffer[] = (this.#records = []);
      await new Promise(
        (resolve, reject) => void socket.write(bytes, (error) => (error ? reject(error) : resolve(null))),
      );
      bytes = Buffer.concat(records);
    }
    this.#child?.stdin?.write(`fence ${bytes.toString("hex")}\n`);
  }

  dismiss(): void {
    this.#isDismissed = true;
    this.#ended.reject(new Error("the lease guard was dismissed"));
    if (this.#child?.pid !== undefined) this.#child.kill(DISMISS);
    this.connection.socket.destroy();
    this.#socket.destroy();
  }

  /** Carries TLS over the socket. The guard knows no TLS, so it gets its fence already encrypted. */
  #tap(socket: Socket): Duplex {
    const tap = new Duplex({
      read: () => {},
      write: (record: Buffer, _encoding, done) => {
        if (this.#records === null) socket.write(record);
        else this.#records.push(record);
        done();
      },
    });
    socket.on("data", (bytes) => tap.push(bytes)).on("error", () => {});
    socket.on("close", () => this.connection.socket.destroy());
    return tap;
  }
}

/** Ends the guard's fence. The closed connection shows the guard that Redis has executed it. */
const CLOSE_ALL: Command = ["CLIENT", "KILL", "TYPE", "normal", "SKIPME", "no"];
