import type { FastifyRequest } from "fastify";

import { NOT_JSON } from "#agent/api/http/error-responses.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { tryParseJson } from "#shared/lib/json.ts";
import { HTTP_BODY_BYTES_MAX } from "#shared/lib/limits.ts";

/** Parses the JSON body of a GET, which the server skips; undefined if empty. Throws `bad_request` or `too_large`. */
export async function readGetBody({ raw }: FastifyRequest): Promise<unknown> {
  const chunks: Buffer[] = [];
  let size = 0;
  for await (const chunk of raw) {
    const bytes = Buffer.from(chunk as Buffer | string);
    size += bytes.length;
    if (size > HTTP_BODY_BYTES_MAX)
      throw new AppError("too_large", { what: "the body", limit_bytes: HTTP_BODY_BYTES_MAX });
    chunks.push(bytes);
  }
  const text = Buffer.concat(chunks).toString();
  if (text.trim() === "") return undefined;
  const body = tryParseJson(text);
  if (body === undefined) throw new AppError("bad_request", NOT_JSON);
  return body;
}
