import { once } from "node:events";
import { connect, type Socket } from "node:net";

export const HOST = "127.0.0.1";
export const BYTES = 100;

export const bulk = (...words: readonly string[]): string =>
  `*${words.length}\r\n${words.map((word) => `$${word.length}\r\n${word}\r\n`).join("")}`;
export const SET = { sent: bulk("SET", "key", "x".repeat(BYTES)), response: 5 };
export const GET = { sent: bulk("GET", "key"), response: `$${BYTES}\r\n`.length + BYTES + 2 };

/** Repeats one request on every connection and returns each round-trip time in milliseconds. */
export async function generateLoad(
  port: number,
  { sent, response }: { readonly sent: string; readonly response: number },
  {
    clients,
    seconds,
    pauseMs = 0,
  }: { readonly clients: number; readonly seconds: number; readonly pauseMs?: number },
): Promise<readonly number[]> {
  const sockets = await Promise.all(Array.from({ length: clients }, () => openSocket(port)));
  const latencies: number[] = [];
  const untilMs = performance.now() + seconds * 1000;
  await Promise.all(
    sockets.map(
      (socket) =>
        new Promise<void>((resolve, reject) => {
          let [got, fromMs] = [0, 0];
          const send = (): void => {
            [got, fromMs] = [0, performance.now()];
            socket.write(sent);
          };
          socket.on("error", reject);
          socket.on("close", () => reject(new Error("a connection has ended")));
          socket.on("data", (bytes) => {
            got += bytes.length;
            if (got < response) return;
            if (got > response) return reject(new Error(`another answer than expected: ${String(bytes)}`));
            const nowMs = performance.now();
            latencies.push(nowMs - fromMs);
            if (nowMs > untilMs) resolve();
            else if (pauseMs === 0) send();
            else setTimeout(send, pauseMs);
          });
          send();
        }),
    ),
  );
  for (const socket of sockets) socket.removeAllListeners("close").destroy();
  return latencies;
}

export async function openSocket(port: number): Promise<Socket> {
  const socket = connect({ host: HOST, port, noDelay: true });
  await once(socket, "connect");
  return socket;
}
