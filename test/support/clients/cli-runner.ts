import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { createServer, type Server } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { Command } from "commander";
import { vi } from "vitest";

import type { FakeApi } from "#test/support/fakes/fake-api.ts";
import { musterCommand } from "#agent/cli/root-command.ts";

export function addAllCommands(program: Command): void {
  for (const command of musterCommand().commands) program.addCommand(command);
}

/** Runs `muster` commands in-process as the administrator, against the API over HTTP. */
export class CliRunner implements AsyncDisposable {
  /** Temporary directory for the commands' input files. */
  readonly directory = mkdtempSync(join(tmpdir(), "muster-cli-"));
  readonly #server: Server;
  readonly #add: (program: Command) => void;

  private constructor(server: Server, add: (program: Command) => void) {
    this.#server = server;
    this.#add = add;
    writeFileSync(join(this.directory, "password"), "secret\n");
  }

  /** @param add Registers the commands under test. */
  static async start(api: FakeApi, add: (program: Command) => void): Promise<CliRunner> {
    await api.app.ready(["native"]);
    const server = createServer((request, response) => api.app.routing(request, response));
    await once(server.listen(0, "127.0.0.1"), "listening");
    return new CliRunner(server, add);
  }

  /** Runs a `muster` command and returns its stdout. Rejects with the command's error. */
  async run(...argv: readonly string[]): Promise<string> {
    const program = new Command("muster").exitOverride();
    this.#add(program);
    const url = `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}`;
    let printed = "";
    const write = vi.spyOn(process.stdout, "write").mockImplementation((chunk) => {
      printed += String(chunk);
      return true;
    });
    try {
      const login = ["--user", "admin", "--password-file", join(this.directory, "password")];
      await program.parseAsync([...argv, "--url", url, ...login], { from: "user" });
    } finally {
      write.mockRestore();
    }
    return printed.trimEnd();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#server.close();
    this.#server.closeAllConnections();
    rmSync(this.directory, { recursive: true });
  }
}
