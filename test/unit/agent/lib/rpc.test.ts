import { Type } from "typebox";
import { expect, test, vi } from "vitest";

import { defineRpc, peerRefused } from "#agent/lib/rpc.ts";
import type { Transport } from "#agent/ports/mesh-transport.ts";

const SCHEMAS = { request: Type.Object({ n: Type.Integer() }), response: Type.Integer() };
const HALVE = defineRpc("halve", "bulk", SCHEMAS);
const OPTIONS = { timeoutMs: 100 };

/** Returns a loopback transport that serves `rpc`. An odd number yields an invalid response. */
function serve(rpc: typeof HALVE) {
  const onRequest = vi.fn<Transport["onRequest"]>();
  rpc.handle({ onRequest }, ({ n }) => n / 2);
  const handlers = new Map(onRequest.mock.calls);
  const request = vi.fn<Transport["request"]>(
    async (_to, _stream, method, body) =>
      handlers.get(method)?.("a", body, new AbortController().signal) ?? null,
  );
  return { request };
}

test("sends the request unchanged and accepts unknown fields", async () => {
  const transport = serve(HALVE);
  const request = { n: 4, added: true };
  expect(await HALVE.call(transport, "b", request, OPTIONS)).toBe(2);
  expect(transport.request).toHaveBeenCalledWith("b", "bulk", "halve", request, OPTIONS);
});

test.each([
  ["request", 0.5, "n"],
  ["response", 3, "body"],
])("rejects an invalid %s", async (_what, n, field) => {
  await expect(HALVE.call(serve(HALVE), "b", { n }, OPTIONS)).rejects.toMatchObject({
    kind: "bad_request",
    facts: { field },
  });
});

test("a method can choose its own fallback or error", async () => {
  const rpc = defineRpc("halve", "bulk", {
    ...SCHEMAS,
    onBadRequest: () => 0,
    onBadResponse: peerRefused("odd"),
  });
  expect(await rpc.call(serve(rpc), "b", { n: 0.5 }, OPTIONS)).toBe(0);
  await expect(rpc.call(serve(rpc), "b", { n: 3 }, OPTIONS)).rejects.toMatchObject({ kind: "peer_refused" });
});
