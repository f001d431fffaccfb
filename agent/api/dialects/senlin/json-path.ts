import { badRequest, malformed } from "./errors.ts";

type Step = string | number | typeof EACH;
const EACH = Symbol("each");

/** A JSONPath segment: a name, `*`, or a bracket expression. */
const SEGMENT = /^(?:\.?([\w-]+|\*)|\[(?:(\d+)|'([^']*)'|"([^"]*)"|(\*))\])/;

/**
 * Returns each item's first match of a JSONPath (`name`, `$.details.image`, `data.ports[0]`, `metadata.*`). Items
 * without a match are omitted.
 */
export function attributesOf(items: readonly { readonly id: string }[], steps: readonly Step[]) {
  return items.flatMap((item) => {
    const [value] = valuesAt([item], steps);
    return value === undefined || value === null ? [] : [{ id: item.id, value }];
  });
}

export function parseJsonPath(path: string): readonly Step[] {
  // A Python client sends the string `None` when given no path.
  if (path.trim() === "" || path.trim() === "None") throw malformed("Required path attribute is missing.");
  const steps: Step[] = [];
  let rest = path.startsWith("$") ? path.slice(1) : path;
  while (rest !== "") {
    const [segment = "", name, index, single, double, each] = SEGMENT.exec(rest) ?? [];
    // Consecutive names in a JSONPath must be separated by a dot.
    const isSeparated = steps.length === 0 || segment.startsWith(".") || segment.startsWith("[");
    if (segment === "" || !isSeparated) {
      const at = path.length - rest.length;
      const token = rest.charAt(0);
      throw badRequest(`Invalid attribute path - ${at} near token ${token} (${token}).`);
    }
    if (index !== undefined) steps.push(Number(index));
    else if (name === "*" || each !== undefined) steps.push(EACH);
    else steps.push(name ?? single ?? double ?? "");
    rest = rest.slice(segment.length);
  }
  return steps;
}

function valuesAt(values: readonly unknown[], steps: readonly Step[]): readonly unknown[] {
  const [step, ...others] = steps;
  if (step === undefined) return values;
  const next = values.flatMap((value) => {
    if (typeof value !== "object" || value === null) return [];
    if (step === EACH) return Object.values(value) as unknown[];
    return Object.hasOwn(value, step) ? [(value as Record<Exclude<Step, symbol>, unknown>)[step]] : [];
  });
  return valuesAt(next, others);
}
