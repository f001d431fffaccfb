import { once } from "node:events";
import { createServer, type AddressInfo, type Socket } from "node:net";

import { expect, onTestFinished, test, vi } from "vitest";

import { WriteConfirmer } from "#agent/databases/proxy/write-confirmer.ts";
import { CommandReader } from "#shared/databases/discovery/resp-command-reader.ts";
import type { ConfirmationGate } from "#shared/databases/proxy/hold-replies-until-replicated.ts";

const until = (condition: () => boolean) => vi.waitUntil(condition, { interval: 1, timeout: 60_000 });

function infoReply(hasAof: boolean, offset: number): string {
  const text = `# Info
master_replid:x
master_link_status:up
master_repl_offset:${offset}
connected_slaves:1
sync_full:1
sync_partial_ok:0
aof_enabled:1
aof_rewrite_scheduled:0
aof_rewrite_in_progress:${hasAof ? 0 : 1}
`.replaceAll("\n", "\r\n");
  return `$${text.length}\r\n${text}\r\n`;
}

/** Like Redis, runs the commands of a connection one at a time. */
async function fakeRedis(reply: (command: { name: string; argument: string }) => string | Promise<string>) {
  const sockets: Socket[] = [];
  const server = createServer({ noDelay: true }, (socket) => {
    sockets.push(socket);
    const reader = new CommandReader();
    let queue: Promise<unknown> = Promise.resolve();
    socket.on("error", () => socket.destroy());
    socket.on("data", (bytes: Buffer) => {
      reader.push(bytes.toString("latin1"));
      for (let words; (words = reader.next()) !== null;) {
        const [name = "", argument = ""] = words.map((word) => word.toLowerCase());
        queue = queue.then(async () => socket.write(await reply({ name, argument })));
      }
    });
  });
  const stop = (): void => {
    server.close();
    for (const socket of sockets) socket.destroy();
  };
  onTestFinished(stop);
  await once(server.listen(0, "127.0.0.1"), "listening");
  return { address: { host: "127.0.0.1", port: (server.address() as AddressInfo).port }, stop };
}

/** A ready Confirmer. Its primary is at offset 100, and blocks each WAIT until the test calls `replyToWait`. */
async function setUp(replicas: number, { primaryHasAof = true } = {}) {
  const time = { ms: 0 };
  const now = vi.spyOn(performance, "now").mockImplementation(() => time.ms);
  onTestFinished(() => now.mockRestore());
  const script = { isRunning: false };
  const commands: string[] = [];
  const waits: ((reply: string) => void)[] = [];
  const primary = await fakeRedis(({ name, argument }) => {
    if (name !== "ping" || script.isRunning) commands.push(`${name} ${argument}`);
    if (name === "wait") return new Promise((resolve) => void waits.push(resolve));
    if (name === "info") return infoReply(primaryHasAof, 100);
    if (script.isRunning) return "-BUSY Redis is busy running a script.\r\n";
    if (name === "command" && argument === "info") return "*2\r\n*0\r\n$-1\r\n";
    return name === "command" ? "*0\r\n" : ":0\r\n";
  });
  const events: string[] = [];
  const confirmer = new WriteConfirmer(
    primary.address,
    { replicas, login: null },
    { onReady: () => void events.push("ready"), onLost: () => void events.push("lost") },
  );
  onTestFinished(() => confirmer.close());
  const pending = new Set<ConfirmationGate>();
  const write = (): ConfirmationGate => {
    const gate: ConfirmationGate = { state: "waits" };
    pending.add(gate);
    confirmer.confirm(gate, () => void pending.delete(gate));
    return gate;
  };
  const untilWait = () => until(() => waits.length > 0);
  /** Resolves once the Confirmer has sent the next WAIT or is idle. */
  const replyToWait = async (acknowledged: number): Promise<void> => {
    await untilWait();
    waits.shift()?.(`:${acknowledged}\r\n`);
    await until(() => waits.length > 0 || (events.length > 0 && pending.size === 0));
  };
  await replyToWait(replicas);
  commands.length = 0;
  return { confirmer, primary, script, time, commands, events, write, untilWait, replyToWait };
}

test.each([
  [1, 0, "waits"],
  [1, 1, "open"],
  [2, 1, "waits"],
  [2, 2, "open"],
  [2, 4, "open"],
])("a write needs %i replicas and has reached %i: %s", async (needed, acknowledged, state) => {
  const { write, replyToWait } = await setUp(needed);
  const gate = write();
  await replyToWait(acknowledged);
  expect(gate.state).toBe(state);
});

test("WAIT follows a replicated message, because it covers only the writes of its own connection", async () => {
  const { write, replyToWait, commands } = await setUp(2);
  write();
  await replyToWait(2);
  expect(commands).toEqual(["spublish muster:confirm", "wait 2"]);
});

test("writes that arrive during a WAIT are confirmed together by the next one", async () => {
  const { write, untilWait, replyToWait } = await setUp(1);
  const gates = [write()];
  await untilWait();
  gates.push(write(), write());
  await replyToWait(1);
  expect(gates.map(({ state }) => state)).toEqual(["open", "waits", "waits"]);
  await replyToWait(1);
  expect(gates.map(({ state }) => state)).toEqual(["open", "open", "open"]);
});

test("a busy primary is asked again, and a WAIT after a refused message confirms nothing", async () => {
  const { write, untilWait, replyToWait, script, events } = await setUp(1);
  script.isRunning = true;
  const gate = write();
  await untilWait();
  script.isRunning = false;
  await replyToWait(1);
  expect(gate.state).toBe("waits");
  await replyToWait(1);
  expect([gate.state, events]).toEqual(["open", ["ready"]]);
});

test("a keep-alive PING that a busy primary refuses does not end the connection", async () => {
  vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout"] });
  onTestFinished(() => void vi.useRealTimers());
  const { script, commands, events } = await setUp(1);
  script.isRunning = true;
  await until(() => {
    vi.runOnlyPendingTimers();
    return commands.length > 1 || events.includes("lost");
  });
  expect(events).toEqual(["ready"]);
});

test("an unconfirmed write fails five seconds after its own arrival", async () => {
  const { write, replyToWait, time } = await setUp(1);
  const first = write();
  time.ms = 4999;
  const second = write();
  await replyToWait(0);
  expect([first.state, second.state]).toEqual(["waits", "waits"]);
  time.ms = 5000;
  await replyToWait(0);
  expect([first.state, second.state]).toEqual(["lost", "waits"]);
  await replyToWait(1);
  expect([first.state, second.state]).toEqual(["lost", "open"]);
});

test("pending and later writes fail once the primary has disconnected", async () => {
  const { write, untilWait, primary, events } = await setUp(1);
  const pending = write();
  await untilWait();
  primary.stop();
  await until(() => events.includes("lost"));
  expect([pending.state, write().state]).toEqual(["lost", "lost"]);
  expect(events).toEqual(["ready", "lost"]);
});

test.each([
  { primaryHasAof: true, replicaHasAof: true, replicaOffset: 100, state: "open" },
  { primaryHasAof: true, replicaHasAof: true, replicaOffset: 99, state: "waits" },
  { primaryHasAof: true, replicaHasAof: false, replicaOffset: 100, state: "waits" },
  { primaryHasAof: false, replicaHasAof: true, replicaOffset: 100, state: "waits" },
])("a write must be on two disks, even if WAIT succeeds: %j", async (row) => {
  const { confirmer, write, replyToWait, time } = await setUp(1, row);
  const replica = await fakeRedis(() => {
    // Polling in vain ends only at its deadline, so the clock must run.
    if (row.state === "waits")
      vi.spyOn(performance, "now").mockImplementation(() => (time.ms = Math.min(time.ms + 25, 1000)));
    return infoReply(row.replicaHasAof, row.replicaOffset);
  });
  confirmer.setPeers([{ ...replica.address, login: null }]);
  const gate = write();
  await replyToWait(1);
  expect(gate.state).toBe(row.state);
});
