import { spawn } from "node:child_process";
import { createInterface } from "node:readline";

import { expect, test } from "vitest";

import { run } from "./run-command.ts";
import { Network } from "./network.ts";
import { netnsSkipReason } from "./requirements.ts";

// Verifies that network fault injection works. Otherwise scenarios could pass without any fault.

/** Few enough datagrams to fit in the socket buffer of a CPU-starved receiver. */
const PACKETS = 200;

/**
 * Script that reports when it is listening and prints the number of received datagrams when stdin closes. It first waits
 * 200 ms, to prove that the missing ones do not arrive.
 */
const RECEIVER = `
  const socket = require("node:dgram").createSocket("udp4");
  let count = 0;
  socket.on("message", () => { count += 1; });
  socket.bind(7777, () => console.log("listens"));
  process.stdin.resume().on("end", () => setTimeout(() => { console.log(count); socket.close(); }, 200));
`;

/** Script that sends datagrams slowly enough not to overflow a buffer. */
const SENDER = `
  const socket = require("node:dgram").createSocket("udp4");
  (async () => {
    for (let i = 0; i < ${PACKETS}; i += 1) {
      await new Promise((sent) => socket.send("x", 7777, process.argv[1], sent));
      await new Promise((later) => setTimeout(later, 1));
    }
    socket.close();
  })();
`;

/** Sends `PACKETS` datagrams from one host to another and returns how many arrived. */
async function countDelivered(network: Network, from: number, to: number): Promise<number> {
  const onHost = (host: number, ...args: string[]): [string, ...string[]] => [
    ...(network.onHost(host) as [string]),
    process.execPath,
    ...args,
  ];
  const [program, ...args] = onHost(to, "-e", RECEIVER);
  const receiver = spawn(program, args, { stdio: ["pipe", "pipe", "inherit"] });
  const lines = createInterface(receiver.stdout)[Symbol.asyncIterator]();
  expect((await lines.next()).value).toBe("listens");
  await run(...onHost(from, "-e", SENDER, network.addressOf(to)));
  receiver.stdin.end();
  return Number((await lines.next()).value);
}

test("the test network applies partitions, packet loss and address changes", async (context) => {
  const reason = netnsSkipReason();
  if (reason !== null) context.skip(reason);
  await using network = new Network();
  await network.start();
  await network.addHost(1);
  await network.addHost(2);
  expect(await countDelivered(network, 1, 2)).toBe(PACKETS);

  await network.cutOneWay([1], [2]);
  const [there, back] = await Promise.all([countDelivered(network, 1, 2), countDelivered(network, 2, 1)]);
  expect({ there, back }).toEqual({ there: 0, back: PACKETS });

  await network.move(2, 102);
  expect(await countDelivered(network, 1, 2)).toBe(0);

  await network.heal();
  expect(await countDelivered(network, 1, 2)).toBe(PACKETS);

  await network.setPacketLoss(0.5);
  const half = await countDelivered(network, 1, 2);
  // The tolerance is six standard deviations.
  expect(Math.abs(half - PACKETS / 2)).toBeLessThan(43);
});
