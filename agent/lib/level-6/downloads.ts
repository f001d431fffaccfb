import { randomUUID } from "node:crypto";

import type { ByteContent } from "#agent/ports/mesh-transport.ts";

// Agents of 0.6.0 speak the same downloads, but ask for short reads of images and backups in base64.

/** Fields that 0.6.0 requires in the request for a stream of disks, and in the responses that grant streams. */
export const requestFields = () => ({ transfer: randomUUID(), piece: 0 });
export const RESPONSE_FIELDS = { offset: 0, data: "", piece: "", last: false };

export const asksForChunk = (request: unknown): boolean => (request as { stream?: true }).stream !== true;

export async function chunkOf(method: string, request: unknown, content: ByteContent): Promise<object> {
  const { offset } = request as { offset?: number };
  const field = method === "images.read" ? "data" : "piece";
  for await (const chunk of content) return { offset, [field]: Buffer.from(chunk).toString("base64") };
  return { offset, [field]: "" };
}
