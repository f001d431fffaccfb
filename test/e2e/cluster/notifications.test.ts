import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { text } from "node:stream/consumers";

import { expect, test, vi } from "vitest";

import { leaderOf, TestFleet } from "#test/support/fleet/agent-processes.ts";
import { runShellOn } from "#test/support/host-shell.ts";
import { mentioned, printed } from "#test/support/manual/doc-commands.ts";

// Sets up notifications as the manual does. The agents wait for the real delays, so this takes several minutes.

const TOKEN = "T0KEN-in-the-path";

test("three agents report a dead leader, a lost quorum, and the end of both, once each", async () => {
  const messages: string[] = [];
  let heartbeats = 0;
  await using receiver = createServer((request, response) => {
    void text(request).then((body) => {
      if (request.method === "GET") heartbeats += 1;
      else messages.push((JSON.parse(body) as { text: string }).text);
      return response.end("ok");
    });
  });
  await once(receiver.listen(0, "127.0.0.1"), "listening");
  const url = `http://127.0.0.1:${(receiver.address() as AddressInfo).port}/${TOKEN}`;
  const count = (line: RegExp) => messages.join("\n").match(new RegExp(line, "g"))?.length ?? 0;
  const untilSent = (line: RegExp) =>
    vi.waitFor(() => expect(messages.join("\n")).toMatch(line), { timeout: 180_000, interval: 500 });

  await using fleet = await TestFleet.create({ env: { MUSTER_SENLIN_WEBHOOKS_TO: "127.0.0.1/32" } });
  const agents = await fleet.startCluster(3);
  const first = await leaderOf(agents);
  const typing = { "muster secrets": `echo ${url} | muster secrets` };
  const output = await runShellOn(first, printed("MONITORING", "muster secrets set chat", typing));
  expect(output).toContain(`webhook: sent from ${first.name}; the receiver responded with HTTP 200: ok`);
  await runShellOn(first, printed("MONITORING", "muster secrets set heartbeat", typing));
  await first.until("it sends a heartbeat", async () => heartbeats > 0);

  await first.stop("SIGKILL");
  const down = new RegExp(`CRITICAL: Host ${first.name} is down`);
  await untilSent(down);
  expect(heartbeats).toBeGreaterThan(1);

  const others = agents.filter((one) => one !== first);
  const second = await leaderOf(others);
  const survivor = others.find((one) => one !== second) ?? expect.unreachable();
  await second.stop("SIGKILL");
  // The survivor must find the settings, the secret and its key without any other host.
  await survivor.stop();
  await survivor.start();
  const beforeLoss = heartbeats;
  const lost = /CRITICAL: Cluster has no quorum/;
  await untilSent(lost);
  expect(heartbeats).toBe(beforeLoss);
  expect(await runShellOn(survivor, mentioned("muster notify test"))).toContain("heartbeat: sent");

  await Promise.all([first.start(), second.start()]);
  const ends = [/ENDED.*: Cluster has no quorum/, new RegExp(`ENDED.*: Host ${first.name} is down`)];
  for (const end of ends) await untilSent(end);
  expect([down, lost, ...ends].map(count), messages.join("\n")).toEqual([1, 1, 1, 1]);

  const shown = await runShellOn(
    first,
    "for one in status events audit export secrets 'config get'; do muster $one; done",
  );
  expect([shown, ...agents.map((agent) => agent.output)].filter((one) => one.includes(TOKEN))).toEqual([]);
});
