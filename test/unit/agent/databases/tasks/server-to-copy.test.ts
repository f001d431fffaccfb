import { expect, test } from "vitest";

import { serverToCopy } from "#agent/databases/tasks/server-to-copy.ts";
import { emptyState } from "#shared/registry/empty-state.ts";
import type { RegistryState } from "#shared/registry/state.ts";

// These addresses are only validated; nothing connects to them.

const resolve = (host: string, state: RegistryState = emptyState()) =>
  serverToCopy(`postgresql://app@${host}/shop`, {
    kind: "postgres",
    registry: { state },
    secrets: { open: (text) => text },
  });

test("a server is called at the address that was checked", async () => {
  expect(await resolve("192.0.2.7")).toMatchObject({ address: "192.0.2.7" });
});

test.each(["127.0.0.1", "localhost", "[::1]", "[::ffff:127.0.0.1]"])("%s is refused", async (host) => {
  await expect(resolve(host)).rejects.toThrow("is a local or reserved address");
});

test("a rehearsal calls no server", async () => {
  const state = { ...emptyState(), cluster: { rehearsal: { started: [] } } } as unknown as RegistryState;
  await expect(resolve("192.0.2.7", state)).rejects.toThrow("this cluster is a rehearsal");
});
