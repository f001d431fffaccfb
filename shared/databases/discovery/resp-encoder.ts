/** A reply of named fields, encoded as a map in RESP 3 and as a flat list in RESP 2. */
export interface Fields {
  readonly fields: readonly (readonly [name: string, value: Reply])[];
}

/** A reply to a Redis client. A string is encoded as a bulk string, and null as a RESP null. */
export type Reply =
  | string
  | number
  | null
  | readonly Reply[]
  | Fields
  | { readonly status: string }
  | { readonly error: string }
  /** An out-of-band message for a subscriber. */
  | { readonly push: readonly Reply[] };

export type Protocol = 2 | 3;

export const OK: Reply = { status: "OK" };

const UTF8 = new TextEncoder();

/** Encodes a reply according to the "Redis serialization protocol specification". */
export function encode(reply: Reply, protocol: Protocol): string {
  if (reply === null) return protocol === 3 ? "_\r\n" : "*-1\r\n";
  if (typeof reply === "string") return `$${UTF8.encode(reply).length}\r\n${reply}\r\n`;
  if (typeof reply === "number") return `:${reply}\r\n`;
  const all = (parts: readonly Reply[]): string => parts.map((part) => encode(part, protocol)).join("");
  if (isList(reply)) return `*${reply.length}\r\n${all(reply)}`;
  if ("status" in reply) return `+${reply.status}\r\n`;
  if ("error" in reply) return `-${onOneLine(reply.error)}\r\n`;
  if ("push" in reply) return `${protocol === 3 ? ">" : "*"}${reply.push.length}\r\n${all(reply.push)}`;
  const { fields } = reply;
  const head = protocol === 3 ? `%${fields.length}` : `*${2 * fields.length}`;
  return `${head}\r\n${all(fields.flat())}`;
}

function isList(reply: object): reply is readonly Reply[] {
  return Array.isArray(reply);
}

/** Sanitizes an error message, which may quote arbitrary client input. */
function onOneLine(text: string): string {
  return text.replaceAll(/[^\x20-\x7e]/g, "?").slice(0, 256);
}
