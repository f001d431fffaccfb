import { createServer as createHttpServer } from "node:http";
import { connect, createServer, type Socket } from "node:net";

import { Level } from "level";

// Baseline for a durable quorum write across three Node processes: only plain HTTP, plain TCP and synced puts of a
// fixed record. Run as `bare-server.ts DIR follower` or `bare-server.ts DIR leader PORT PORT`. Sends its listen address
// to the parent process.

const RECORD = Buffer.alloc(400, 7);
const ADDRESS = "127.0.0.1";
/** Size of the sequence number that starts each record. Followers echo it as their acknowledgment. */
const NUMBER_BYTES = 4;

const [dir = "", role, ...ports] = process.argv.slice(2);
const db = new Level<string, Buffer>(dir, { valueEncoding: "buffer" });
await db.open();
let written = 0;

async function save(): Promise<void> {
  written += 1;
  await db.put(String(written), RECORD, { sync: true });
}

function follow(): void {
  const server = createServer((socket) => {
    socket.setNoDelay(true);
    socket.on("data", (data) => void save().then(() => socket.write(data.subarray(0, NUMBER_BYTES))));
  });
  server.listen(0, ADDRESS, () => process.send?.(server.address()));
}

/** Serves one write at a time and responds once the leader and one follower have synced it. */
function lead(followers: readonly Socket[]): void {
  let number = 0;
  let acknowledge: () => void = () => undefined;
  const onAcks = (acks: Buffer): void => {
    for (let at = 0; at < acks.length; at += NUMBER_BYTES) {
      if (acks.readUInt32BE(at) === number) acknowledge(); // Ignores late acks of earlier writes.
    }
  };
  for (const follower of followers) follower.setNoDelay(true).on("data", onAcks);
  const server = createHttpServer((request, response) => {
    request.resume().on("end", () => {
      const { promise, resolve } = Promise.withResolvers<void>();
      acknowledge = resolve;
      number += 1;
      const record = Buffer.from(RECORD);
      record.writeUInt32BE(number);
      for (const follower of followers) follower.write(record);
      void Promise.all([save(), promise]).then(() => response.end('{"ok":true}'));
    });
  });
  server.listen(0, ADDRESS, () => process.send?.(server.address()));
}

if (role === "follower") follow();
else lead(ports.map((port) => connect(Number(port), ADDRESS)));
