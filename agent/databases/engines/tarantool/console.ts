import { connect } from "node:net";

import { pathOf, WorkloadPath } from "#agent/files/workload-path.ts";
import { EngineUnreachable } from "#agent/databases/engines/engine.ts";
import { ENGINE_ANSWER_BYTES_MAX } from "#shared/lib/limits.ts";

const GREETING_LINES = 2;
/** Ends each answer, which is a document of YAML. */
const END = "\n...\n";
/** A text in base64: YAML writes it as it is, with or without quotes. */
const ANSWER = /^- '?([\w+/=]+)'?$/m;

/**
 * Has a database run a program, on a connection of its own to the admin console. Program and request travel in base64: nothing in them can be
 * taken for Lua, or end the line. The program runs to its end there even when nobody waits for it any more.
 *
 * @param socket path of the unix socket that init.lua opened
 * @param program Lua. It gets `call` and the request as JSON, and returns JSON in base64.
 */
export async function runThere(
  socket: string | WorkloadPath,
  program: string,
  [call, request]: readonly [call: string, request: object],
  timeoutMs: number,
): Promise<unknown> {
  const [code, ...values] = [program, call, JSON.stringify(request)].map(
    (text) => `decode('${Buffer.from(text).toString("base64")}')`,
  );
  const line = `local decode = require('digest').base64_decode return loadstring(${code}, '=muster')(${values.join()})`;
  // A link here could lead to the console of another database.
  const path = typeof socket === "string" ? WorkloadPath.entry(socket) : socket;
  await using pinned = await path.openSocket().catch((error: unknown) => {
    throw new EngineUnreachable((error as Error).message);
  });
  const document = await ask(pathOf(pinned), line, timeoutMs);
  const [, answer] = ANSWER.exec(document) ?? [];
  if (answer === undefined) throw new Error(`the database could not do "${call}": ${document}`);
  return JSON.parse(Buffer.from(answer, "base64").toString());
}

function ask(socket: string, line: string, timeoutMs: number): Promise<string> {
  return new Promise((resolve, reject) => {
    const connection = connect(socket);
    let heard = "";
    const fail = (why: string): void => {
      connection.destroy();
      reject(new EngineUnreachable(why));
    };
    const deadline = setTimeout(() => fail(`no answer within ${timeoutMs} ms`), timeoutMs);
    connection.setEncoding("utf8");
    connection.on("error", (error) => fail(error.message.replace(socket, "at its admin console")));
    connection.on("close", () => {
      clearTimeout(deadline);
      fail("it ended the connection without an answer");
    });
    connection.on("data", (text: string) => {
      heard += text;
      if (heard.length > ENGINE_ANSWER_BYTES_MAX) fail("its answer is too long");
      if (!heard.endsWith(END)) return;
      resolve(heard.split("\n").slice(GREETING_LINES).join("\n"));
      connection.destroy();
    });
    connection.write(`${line}\n`);
  });
}
