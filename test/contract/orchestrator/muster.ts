import { once } from "node:events";
import { createServer, type Server } from "node:http";
import type { AddressInfo } from "node:net";
import { text } from "node:stream/consumers";

import { vi } from "vitest";

import { NoAnswer } from "#agent/cli/client.ts";
import { musterCommand } from "#agent/cli/program.ts";

import { Orchestrator } from "./orchestrator.ts";

/** Runs CLI commands in-process against the real API over HTTP. */
export class CommandLine {
  readonly api: Orchestrator;
  readonly #server: Server;
  /** Hook called before each request is handled. */
  onRequest: (method: string, path: string) => Promise<void> = async () => undefined;

  private constructor(api: Orchestrator) {
    this.api = api;
    this.#server = createServer((request, response) => {
      void (async () => {
        const { method = "GET", url = "/", headers } = request;
        const body = await text(request);
        await this.onRequest(method, url);
        const given = { "if-match": headers["if-match"] };
        const said = await api.call(method, url, body === "" ? undefined : body, given);
        const { etag } = said.headers;
        response.writeHead(said.status, typeof etag === "string" ? { etag } : {}).end(said.text);
      })();
    });
  }

  static async start(): Promise<CommandLine> {
    const line = new CommandLine(await Orchestrator.start());
    line.#server.listen(0, "127.0.0.1");
    await once(line.#server, "listening");
    return line;
  }

  /** Runs a CLI command and returns its output. Errors appear as `muster: …`, as in the real process. */
  async muster(line: string, ...more: readonly string[]): Promise<string> {
    const url = `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}`;
    let printed = "";
    const write = vi.spyOn(process.stdout, "write").mockImplementation((said) => {
      printed += String(said);
      return true;
    });
    try {
      await musterCommand().parseAsync([...line.split(" "), ...more, "--url", url], { from: "user" });
    } catch (error) {
      if (!(error instanceof NoAnswer)) throw error;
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
