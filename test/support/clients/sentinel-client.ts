import { once } from "node:events";
import { connect } from "node:net";

/** Sends an inline command to a Sentinel, as HAProxy does, and returns the raw reply. */
export async function sendSentinelCommand(host: string, line: string, port = 26_379): Promise<string> {
  const socket = connect({ host, port });
  await once(socket, "connect");
  let response = "";
  socket.on("data", (bytes) => {
    response += String(bytes);
  });
  socket.write(`${line}\r\nQUIT\r\n`);
  await once(socket, "close");
  return response.replace(/\+OK\r\n$/, "");
}

/** Returns the primary's `HOST:PORT`, or null if the Sentinel has no such replica set. */
export async function primaryBySentinel(host: string, name: string): Promise<string | null> {
  const found = /^\*2\r\n\$\d+\r\n(.+)\r\n\$\d+\r\n(\d+)\r\n$/.exec(
    await sendSentinelCommand(host, `SENTINEL get-master-addr-by-name ${name}`),
  );
  return found === null ? null : `${found[1]}:${found[2]}`;
}
