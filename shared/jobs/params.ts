import { byText } from "#shared/lib/order.ts";
import { JOB_PARAMS_CHARS_MAX } from "#shared/registry/limits.ts";

/** Parts of names whose values nobody is shown: `osparams_secret`, `rapi-password`, `privateKey`, `DB_PASS`, `dbPwd`. */
const SECRET =
  /secret|passw|passphrase|(?:^|_|db|user|root|admin)pass(?:_|$)|pwd|private|token|credential|verifier|authorization|cookie|api_?key|^user_data$/;
const MASK = "[secret]";
/** How much of a value is shown: characters, items, levels. The tighter one is for operations with very many values. */
const ROOMY = { chars: 1024, items: 128, depth: 8 };
const TIGHT = { chars: 64, items: 16, depth: 4 };

/** What a job keeps of the parameters of an operation: no secrets, and nothing longer than anybody reads. */
export function shownParams(params: Readonly<Record<string, unknown>>): Record<string, unknown> {
  for (const room of [ROOMY, TIGHT]) {
    const shown = shownIn(params, room, 0) as Record<string, unknown>;
    if (JSON.stringify(shown).length <= JOB_PARAMS_CHARS_MAX) return shown;
  }
  return {};
}

function shownIn(value: unknown, room: typeof ROOMY, depth: number): unknown {
  if (typeof value === "string") return value.length > room.chars ? `${value.slice(0, room.chars)}…` : value;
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

export function isSecret(name: string): boolean {
  return SECRET.test(name.toLowerCase().replaceAll("-", "_"));
}
