import { createInterface } from "node:readline";
import { Writable } from "node:stream";

import { CliError } from "#agent/cli/client/api-client.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

/** Entered passwords by user name, because one command may need the same credentials several times. */
const passwordCache = new Map<string, Promise<string>>();

export function promptPassword(user: string): Promise<string> {
  const response = passwordCache.get(user) ?? promptHidden(`password for ${escapeControls(user)}: `);
  passwordCache.set(user, response);
  return response;
}

export function promptHidden(question: string): Promise<string> {
  const output = new Writable({ write: (_chunk, _encoding, done) => done() });
  // Turn off echo before printing the prompt, so that no typed character is displayed.
  const lines = createInterface({ input: process.stdin, output, terminal: true, historySize: 0 });
  process.stderr.write(question);
  return new Promise((resolve, reject) => {
    lines.once("line", (line) => {
      if (line !== "") resolve(line);
      lines.close();
    });
    lines.once("close", () => {
      process.stderr.write("\n");
      reject(new CliError("no password was entered"));
    });
  });
}

/** Prompts for confirmation. Anything other than yes, including end of input, counts as no. */
export function promptYesNo(question: string): Promise<boolean> {
  const lines = createInterface({ input: process.stdin, terminal: false });
  process.stderr.write(`${question} [y/N] `);
  return new Promise((resolve) => {
    lines.once("close", () => resolve(false));
    lines.once("line", (line) => {
      resolve(/^y(?:es)?$/i.test(line.trim()));
      lines.close();
    });
  });
}
