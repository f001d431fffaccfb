import { createServer } from "node:net";

/** Below those that Linux gives to outgoing connections (from 32768 on): one of these could take the port of a program that is just not running. */
const [FROM, TO] = [20_000, 32_000];

/** A port on loopback that nobody uses now. */
export function freePort(): Promise<number> {
  return freePorts("127.0.0.1", 1);
}

/** The last ones that were drawn: whoever got one may not listen yet. */
const REMEMBERED = 200;
let given: readonly number[] = [];

/** The first of so many free ports in a row. */
export async function freePorts(address: string, count: number): Promise<number> {
  for (;;) {
    const port = FROM + Math.floor(Math.random() * (TO - FROM));
    const all = Array.from({ length: count }, (_, n) => port + n);
    if (all.some((one) => given.includes(one))) continue;
    given = [...given, ...all].slice(-REMEMBERED);
    if ((await Promise.all(all.map((one) => canListen(address, one)))).every(Boolean)) return port;
  }
}

function canListen(address: string, port: number): Promise<boolean> {
  return new Promise((resolve) => {
    const server = createServer();
    server.once("error", () => resolve(false));
    server.listen(port, address, () => server.close(() => resolve(true)));
  });
}
