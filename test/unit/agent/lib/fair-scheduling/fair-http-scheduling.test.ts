import { once } from "node:events";
import { createServer } from "node:http";
import { connect, type AddressInfo } from "node:net";

import { expect, test } from "vitest";

import { withFairScheduling } from "#agent/lib/fair-scheduling/fair-http-scheduling.ts";
import { HTTP_PIPELINED_MAX } from "#shared/lib/limits.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";

test("serves pipelined requests in order and closes only a connection that exceeds the limit", async () => {
  let served = 0;
  await using server = createServer(
    withFairScheduling(new FakeClock(), ({ url }, response) => {
      served += 1;
      if (url !== "/stuck") response.end(url);
    }),
  ).listen(0, "127.0.0.1");
  await once(server, "listening");
  const send = async (paths: readonly string[]): Promise<string> => {
    const socket = connect((server.address() as AddressInfo).port, "127.0.0.1").on("error", () => undefined);
    let received = "";
    socket.on("data", (bytes) => (received += String(bytes)));
    socket.write(
      `${paths.map((path) => `GET ${path} HTTP/1.1\r\nHost: a\r\n\r\n`).join("")}GET / HTTP/1.0\r\n\r\n`,
    );
    await new Promise((resolve) => socket.on("close", resolve));
    return received;
  };
  expect(await send(Array.from({ length: HTTP_PIPELINED_MAX }, () => "/stuck"))).toBe("");
  expect(served).toBe(1);
  const paths = Array.from({ length: 500 }, (_, n) => `/p${n}`);
  expect((await send(paths)).match(/\/p\d+/g)).toEqual(paths);
});
