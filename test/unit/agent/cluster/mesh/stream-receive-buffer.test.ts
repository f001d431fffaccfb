import { Uint8ArrayList } from "uint8arraylist";
import { expect, test } from "vitest";

import { ReceiveBuffer } from "#agent/cluster/mesh/stream-receive-buffer.ts";

function append(buffer: ReceiveBuffer, ...frames: string[]): void {
  for (const frame of frames)
    buffer.append(new Uint8ArrayList(Buffer.from(frame.slice(0, 1)), Buffer.from(frame.slice(1))), 4);
}

test.each([
  { frames: ["ab", "cd", "e", "fghijk"], chunks: ["abcd", "e", "fghijk"] },
  { frames: ["", ""], chunks: [""] },
])("the frames $frames become the chunks $chunks", ({ frames, chunks }) => {
  const buffer = new ReceiveBuffer();
  append(buffer, ...frames);
  expect(chunks.map(() => buffer.take().toString())).toEqual(chunks);
  expect(buffer.hasChunk).toBe(false);
});

test("a chunk's memory is reused only after the next chunk is taken", () => {
  const buffer = new ReceiveBuffer();
  append(buffer, "ab");
  const first = buffer.take();
  append(buffer, "cd");
  expect(first.toString()).toBe("ab");
  const second = buffer.take();
  append(buffer, "e");
  expect(second.toString()).toBe("cd");
  const third = buffer.take();
  expect(third.toString()).toBe("e");
  expect(third.buffer).toBe(first.buffer);
});
