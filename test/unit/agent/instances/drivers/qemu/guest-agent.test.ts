import type { Socket } from "node:net";
import { duplexPair } from "node:stream";

import { expect, test } from "vitest";

import { GuestAgent, GuestAgentRefusal } from "#agent/instances/drivers/qemu/guest-agent.ts";

// test/e2e/instances/vm-backups.test.ts uses the real guest agent. These guests misbehave.

/** Runs a command against a guest that sends `before`, the response to the sync, and `after`. */
function execute(before: string, after: string, timeoutMs = 60_000): Promise<void> {
  const [host, guest] = duplexPair();
  guest.once("data", (request: Buffer) => {
    const [, id] = /"id":(\d+)/.exec(String(request)) ?? [];
    guest.write(`${before}\u00FF{"return": ${id}}\n${after}`, "latin1");
  });
  return new GuestAgent(host as Socket).execute("guest-fsfreeze-freeze", timeoutMs);
}

test("late responses to earlier commands and stray bytes are not taken for the response", async () => {
  const stale = `{"return": 2}\nnull\n${"x".repeat(200_000)}{"retu`;
  await expect(execute(stale, '{"error": {"desc": "busy"}}\n')).rejects.toThrow(GuestAgentRefusal);
  await expect(execute('{"error": {}}\n', '{"return": 2}\n')).resolves.toBeUndefined();
});

test("a guest's error text is shortened and has no control characters", async () => {
  const response = `${JSON.stringify({ error: { desc: `\u001B[2J${"x".repeat(5000)}` } })}\n`;
  await expect(execute("", response)).rejects.toThrow(/: \?\[2Jx{196}$/);
});

test("a silent guest times out", async () => {
  await expect(execute("", "", 1)).rejects.toThrow("did not respond");
});
