import { once } from "node:events";
import { IncomingMessage, ServerResponse } from "node:http";
import { Socket } from "node:net";

import { expect, test } from "vitest";

import { hangUpSignal } from "#agent/api/hang-up.ts";

test("aborts when the client disconnects, or immediately if it already has", async () => {
  const answer = new ServerResponse(new IncomingMessage(new Socket()));
  const signal = hangUpSignal({ answer });
  expect(signal.aborted).toBe(false);
  answer.destroy();
  await once(answer, "close");
  expect(signal.aborted).toBe(true);
  expect(hangUpSignal({ answer }).aborted).toBe(true);
});
