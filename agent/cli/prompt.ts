import { readFileSync, readlinkSync } from "node:fs";
import { basename } from "node:path";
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

/**
 * Whether a person has typed this command at a terminal. A script must not be stopped by a question, even when it runs at a terminal. An interactive
 * shell makes each command the leader of a process group; in a script, the leader is the script's interpreter.
 */
export function isTypedByHand(): boolean {
  if (![process.stdin, process.stdout, process.stderr].every(({ isTTY }) => isTTY)) return false;
  try {
    const stat = readFileSync("/proc/self/stat", "utf8");
    const [, , group] = stat.slice(stat.lastIndexOf(")") + 2).split(" ");
    // muster's launcher, npm and sudo stay between the shell and this process.
    return (
      Number(group) === process.pid || ["node", "sudo"].includes(basename(readlinkSync(`/proc/${group}/exe`)))
    );
  } catch {
    return false;
  }
}

/** Any answer but yes is no, and so is the end of the input. */
export function askYesNo(question: string): Promise<boolean> {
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
