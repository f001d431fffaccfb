import { spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";

import { createClient } from "redis";

import { freePort } from "#test/support/fleet/free-port.ts";

/** A Redis server on 127.0.0.1 that is configured and started outside muster. */
export class UnmanagedRedis implements AsyncDisposable {
  readonly directory: string;
  readonly port: number;
  readonly #process: ChildProcess;

  private constructor(directory: string, port: number, process: ChildProcess) {
    this.directory = directory;
    this.port = port;
    this.#process = process;
  }

  /**
   * @param lines Extra redis.conf lines; `FOLDER` and `PORT` expand to the server's directory and port.
   * @param files Files to create in the server's directory, by name.
   */
  static async start(
    lines: readonly string[] = [],
    { files = {}, port }: { readonly files?: Readonly<Record<string, string>>; readonly port?: number } = {},
  ): Promise<UnmanagedRedis> {
    const directory = await mkdtemp(join(tmpdir(), "muster-others-"));
    const at = port ?? (await freePort());
    for (const [name, text] of Object.entries(files)) await writeFile(join(directory, name), text);
    const configuration = ["port PORT", "bind 127.0.0.1", "dir FOLDER", ...lines].join("\n");
    const path = join(directory, "redis.conf");
    await writeFile(
      path,
      `${configuration.replaceAll("FOLDER", directory).replaceAll("PORT", String(at))}\n`,
    );
    const process = spawn("redis-server", [path], { stdio: ["ignore", "pipe", "inherit"] });
    const outputLines: string[] = [];
    for await (const line of createInterface(process.stdout)) {
      outputLines.push(line);
      if (!line.includes("eady to accept connections")) continue;
      process.stdout.resume();
      return new UnmanagedRedis(directory, at, process);
    }
    throw new Error(`redis-server has ended:\n${outputLines.join("\n")}`);
  }

  get pid(): number {
    return this.#process.pid ?? 0;
  }

  /** Sends a command as the server's administrator. */
  async send(command: readonly string[], password?: string): Promise<unknown> {
    const socket = { host: "127.0.0.1", port: this.port, reconnectStrategy: false } as const;
    const client = createClient({ RESP: 2, socket, ...(password !== undefined && { password }) });
    client.on("error", () => {}); // Ignore client error events: pending commands reject with the same error.
    try {
      await client.connect();
      return await client.sendCommand(command);
    } finally {
      if (client.isOpen) client.destroy();
    }
  }

  /** Returns the commands that the server has executed, other than PING, INFO and connection setup. */
  async unexpectedCommands(password?: string): Promise<readonly string[]> {
    await this.send(["PING"], password);
    const own = new Set(["ping", "info", "auth", "client|setinfo", "client|maint_notifications"]);
    const stats = String(await this.send(["INFO", "commandstats"], password));
    const done = [...stats.matchAll(/^cmdstat_(\S+?):calls=(\d+)/gm)];
    // Valkey itself runs CONFIG GET twice at startup.
    const isValkey = String(await this.send(["INFO", "server"], password)).includes("valkey_version");
    const atStart = (name: string): string => (isValkey && name === "config|get" ? "2" : "0");
    return done
      .filter(([, name = "", calls]) => calls !== atStart(name) && !own.has(name))
      .map(([, name = ""]) => name);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    const ended = once(this.#process, "exit");
    if (this.#process.exitCode === null && this.#process.kill("SIGKILL")) await ended;
    await rm(this.directory, { recursive: true, force: true });
  }
}
