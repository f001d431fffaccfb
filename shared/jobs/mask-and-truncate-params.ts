import { byText } from "#shared/lib/canonical-json.ts";
import { isSecret, isTextList, maskedArguments, maskedText } from "#shared/lib/mask-secrets.ts";
import { JOB_PARAMS_CHARS_MAX } from "#shared/registry/limits.ts";
import { withoutParameters } from "#shared/registry/queries/masked-operations.ts";

const MASK = "[secret]";
/** Truncation limits for job parameters. The tight limits apply to operations with very many values. */
const DEFAULT_LIMITS = { chars: 1024, items: 128, depth: 8 };
const TIGHT_LIMITS = { chars: 64, items: 16, depth: 4 };

/** Returns an operation's parameters as stored in its job, with secrets masked and long values truncated. */
export function sanitizeParams(params: Readonly<Record<string, unknown>>): Record<string, unknown> {
  for (const limits of [DEFAULT_LIMITS, TIGHT_LIMITS]) {
    const sanitized = sanitizeValue(withoutParameters(params), limits, 0) as Record<string, unknown>;
    if (JSON.stringify(sanitized).length <= JOB_PARAMS_CHARS_MAX) return sanitized;
  }
  return {};
}

function sanitizeValue(value: unknown, limits: typeof DEFAULT_LIMITS, depth: number): unknown {
  if (typeof value === "string") {
    const text = maskedText(value);
    return text.length > limits.chars ? `${text.slice(0, limits.chars)}…` : text;
  }
  if (typeof value !== "object" || value === null) return value;
  if (depth >= limits.depth) return "…";
  if (Array.isArray(value)) {
    const kept: readonly unknown[] = value.slice(0, limits.items);
    const items = (isTextList(kept) ? maskedArguments(kept) : kept).map((item) =>
      sanitizeValue(item, limits, depth + 1),
    );
    return value.length > limits.items ? [...items, "…"] : items;
  }
  const fields = Object.entries(value)
    .slice(0, limits.items)
    .sort(([a], [b]) => byText(a, b));
  return Object.fromEntries(
    fields.map(([name, one]) => [
      name,
      isSecret(name) && one !== null ? MASK : sanitizeValue(one, limits, depth + 1),
    ]),
  );
}
