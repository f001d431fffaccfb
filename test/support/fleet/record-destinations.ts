import { Socket as DatagramSocket } from "node:dgram";
import { appendFileSync } from "node:fs";
import { Socket } from "node:net";

// Preloaded into an agent and its Node children. Appends the host of each TCP connection and datagram to the file
// `DESTINATIONS_FILE`, as `HOST PORT`.

const file = process.env["DESTINATIONS_FILE"] ?? "/dev/null";

function record(args: readonly unknown[]): void {
  const [first] = args.flat() as [{ host?: string; port?: number } | undefined];
  const port = first?.port ?? args.findLast((one) => typeof one === "number");
  const host = first?.host ?? args.findLast((one) => typeof one === "string");
  if (port !== undefined) appendFileSync(file, `${host ?? "localhost"} ${port}\n`);
}

for (const [prototype, method] of [
  [Socket.prototype, "connect"],
  [DatagramSocket.prototype, "send"],
] as const) {
  const original = Reflect.get(prototype, method) as (...args: unknown[]) => unknown;
  Reflect.set(prototype, method, function (this: unknown, ...args: unknown[]) {
    record(args);
    return original.apply(this, args);
  });
}
