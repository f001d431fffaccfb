/** A RESP2 reply. Status replies and bulk strings are both text. */
export type Reply = string | number | null | Error | readonly Reply[];

/** Exceeds the nesting of `COMMAND`, the deepest reply that muster asks for. */
const DEPTH_MAX = 32;

/**
 * Decodes the reply that starts at `from` in Latin-1 text. Returns null if it is incomplete. Throws if it is not RESP2,
 * since a database's replies are untrusted.
 */
export function decodeReply(input: string, from = 0, depth = 0): { reply: Reply; end: number } | null {
  let end = input.indexOf("\r\n", from) + 2;
  if (end === 1) return null;
  const [type, line] = [input[from], input.slice(from + 1, end - 2)];
  if (type === "+") return { reply: line, end };
  if (type === "-") return { reply: new Error(line), end };
  const number = Number(line);
  if (!(type === ":" || type === "$" || type === "*") || !Number.isInteger(number) || depth > DEPTH_MAX)
    throw new Error("the server's reply is not in the Redis protocol");
  if (type === ":") return { reply: number, end };
  if (number < 0) return { reply: null, end };
  if (type === "$")
    return input.length < end + number + 2
      ? null
      : { reply: input.slice(end, end + number), end: end + number + 2 };
  const items: Reply[] = [];
  while (items.length < number) {
    const item = decodeReply(input, end, depth + 1);
    if (item === null) return null;
    items.push(item.reply);
    ({ end } = item);
  }
  return { reply: items, end };
}
