import { once } from "node:events";
import { IncomingMessage, ServerResponse } from "node:http";
import { Socket } from "node:net";

import { expect, test } from "vitest";

import { disconnectSignal } from "#agent/api/http/client-disconnect.ts";

test("aborts when the client disconnects, or immediately if it already has", async () => {
  const response = new ServerResponse(new IncomingMessage(new Socket()));
  const signal = disconnectSignal({ response });
  expect(signal.aborted).toBe(false);
  response.destroy();
  await once(response, "close");
  expect(signal.aborted).toBe(true);
  expect(disconnectSignal({ response }).aborted).toBe(true);
});
