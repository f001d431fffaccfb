import { once } from "node:events";
import { createServer, type Server } from "node:http";
import type { AddressInfo } from "node:net";
import { text } from "node:stream/consumers";

import { vi } from "vitest";

import { CliError } from "#agent/cli/client/api-client.ts";
import { musterCommand } from "#agent/cli/root-command.ts";

import { OrchestratorFixture } from "./orchestrator-fixture.ts";

/** Runs CLI commands in-process against the real API over HTTP. */
export class OrchestratorCli {
  readonly api: OrchestratorFixture;
  readonly #program = musterCommand();
  readonly #server: Server;
  /** Hook called before each request is handled. */
  onRequest: (method: string, path: string) => Promise<void> = async () => undefined;

  private constructor(api: OrchestratorFixture) {
    this.api = api;
    this.#server = createServer((request, response) => {
      void (async () => {
        const { method = "GET", url = "/", headers } = request;
        const body = await text(request);
        await this.onRequest(method, url);
        const given = { "if-match": headers["if-match"] };
        const output = await api.call(method, url, body === "" ? undefined : body, given);
        const { etag } = output.headers;
        response.writeHead(output.status, typeof etag === "string" ? { etag } : {}).end(output.text);
      })();
    });
  }

  static async start(): Promise<OrchestratorCli> {
    const line = new OrchestratorCli(await OrchestratorFixture.start());
    line.#server.listen(0, "127.0.0.1");
    await once(line.#server, "listening");
    return line;
  }

  /** Runs a CLI command and returns its output. Errors appear as `muster: …`, as in the real process. */
  async muster(line: string, ...more: readonly string[]): Promise<string> {
    const url = `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}`;
    let printed = "";
    const write = vi.spyOn(process.stdout, "write").mockImplementation((output) => {
      printed += String(output);
      return true;
    });
    try {
      await this.#program.parseAsync([...line.split(" "), ...more, "--url", url], { from: "user" });
    } catch (error) {
      if (!(error instanceof CliError)) throw error;
      printed += `muster: ${error.message}`;
    } finally {
      write.mockRestore();
    }
    return printed.trimEnd();
  }

  async close(): Promise<void> {
    this.#server.close();
    await this.api.close();
  }
}
