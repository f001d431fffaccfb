import { createInterface } from "node:readline";
import { Writable } from "node:stream";

import { visible } from "#shared/lib/visible.ts";

import { NoAnswer } from "./client.ts";

/** A command may need the same login several times. */
const typed = new Map<string, Promise<string>>();

/** Asks at the terminal, which shows nothing of what is typed. Rejects with NoAnswer. */
export function askPassword(user: string): Promise<string> {
  const answer = typed.get(user) ?? ask(`password of ${visible(user)}: `);
  typed.set(user, answer);
  return answer;
}

function ask(question: string): Promise<string> {
  const output = new Writable({ write: (_chunk, _encoding, done) => done() });
  // From here on the terminal has no echo: only then somebody may begin to type.
  const lines = createInterface({ input: process.stdin, output, terminal: true, historySize: 0 });
  process.stderr.write(question);
  return new Promise((resolve, reject) => {
    lines.once("line", (line) => {
      if (line !== "") resolve(line);
      lines.close();
    });
    lines.once("close", () => {
      process.stderr.write("\n");
      reject(new NoAnswer("no password was typed"));
    });
  });
}
