import { describe, expect, test } from "vitest";

import { EventLog } from "#agent/api/native/event-log.ts";
import { EVENT_QUEUE_MAX } from "#shared/lib/limits.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { makeCluster, VERIFIER } from "#test/support/registry-log.ts";

describe("EventLog", () => {
  test("keeps the last `EVENT_QUEUE_MAX` events", async () => {
    const registry = new LocalRegistry();
    const submit = (command: Command) => registry.submit(command, { by: "admin" });
    await submit(makeCluster());
    using log = new EventLog({ registry });
    log.start();

    for (let user = 0; user <= EVENT_QUEUE_MAX / 2; user += 1) {
      await submit({ type: "user.create", name: `u${user}`, role: "viewer", verifier: VERIFIER });
      await submit({ type: "user.delete", name: `u${user}` });
    }

    const texts = log.after(0).map(({ text }) => text);
    expect(texts).toHaveLength(EVENT_QUEUE_MAX);
    expect(texts[0]).toBe("user u1 was created with the role viewer");
    expect(texts.at(-1)).toBe(`user u${EVENT_QUEUE_MAX / 2} was deleted`);
  });
});
