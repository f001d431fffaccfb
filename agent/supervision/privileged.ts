import { access, constants } from "node:fs/promises";
import { connect, type Socket } from "node:net";

import type { InstallOrder, PrivilegedAnswer, PrivilegedOrder } from "#agent/ports/privileged.ts";

/** Where the part with the rights of root listens, when it is installed: see agent/privileged/main.ts. */
const SOCKET = "/run/muster-privileged.sock";
const ANSWER_MS_MAX = 60_000;

/** Carries out an order as root. Rejects with the reason when it does not. */
export type Privileged = (order: PrivilegedOrder) => Promise<PrivilegedAnswer>;

/** Null where there is none: programs then run as the agent's own user. */
export async function findPrivileged(socket = SOCKET): Promise<Privileged | null> {
  const isThere = await access(socket, constants.W_OK).then(
    () => process.getuid?.() !== 0,
    () => false,
  );
  return isThere ? (order) => ask(socket, order) : null;
}

/** For the order that takes its time. */
export function sendPrivileged(order: InstallOrder): Socket {
  const connection = connect(SOCKET);
  connection.write(`${JSON.stringify(order)}\n`);
  return connection;
}

async function ask(socket: string, order: PrivilegedOrder): Promise<PrivilegedAnswer> {
  const text = await new Promise<string>((resolve, reject) => {
    let said = "";
    const connection = connect(socket);
    connection.setTimeout(ANSWER_MS_MAX, () => connection.destroy(new Error("root's part does not answer")));
    connection.setEncoding("utf8").on("data", (chunk: string) => (said += chunk));
    connection.once("error", reject);
    connection.once("end", () => resolve(said));
    connection.write(`${JSON.stringify(order)}\n`);
  });
  const answer = JSON.parse(text) as PrivilegedAnswer;
  if (answer.error !== undefined) throw new Error(answer.error);
  return answer;
}
