import { byText } from "#shared/lib/order.ts";
import { isSecret, maskedText } from "#shared/lib/secrets.ts";
import { JOB_PARAMS_CHARS_MAX } from "#shared/registry/limits.ts";

const MASK = "[secret]";
/** Truncation limits for job parameters. The tight limits apply to operations with very many values. */
const ROOMY = { chars: 1024, items: 128, depth: 8 };
const TIGHT = { chars: 64, items: 16, depth: 4 };

/** Returns an operation's parameters as stored in its job, with secrets masked and long values truncated. */
export function shownParams(params: Readonly<Record<string, unknown>>): Record<string, unknown> {
  for (const room of [ROOMY, TIGHT]) {
    const shown = shownIn(params, room, 0) as Record<string, unknown>;
    if (JSON.stringify(shown).length <= JOB_PARAMS_CHARS_MAX) return shown;
  }
  return {};
}

function shownIn(value: unknown, room: typeof ROOMY, depth: number): unknown {
  if (typeof value === "string") {
    const text = maskedText(value);
    return text.length > room.chars ? `${text.slice(0, room.chars)}…` : text;
  }
  if (typeof value !== "object" || value === null) return value;
  if (depth >= room.depth) return "…";
  if (Array.isArray(value)) {
    const items = value.slice(0, room.items).map((item) => shownIn(item, room, depth + 1));
    return value.length > room.items ? [...items, "…"] : items;
  }
  const fields = Object.entries(value)
    .slice(0, room.items)
    .sort(([a], [b]) => byText(a, b));
  return Object.fromEntries(
    fields.map(([name, one]) => [
      name,
      isSecret(name) && one !== null ? MASK : shownIn(one, room, depth + 1),
    ]),
  );
}
